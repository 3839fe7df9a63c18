"""The page of a node whose store is in PostgreSQL."""

from pathlib import Path

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.console.actions import opened
from tests.console.browser import Page
from tests.framework.cluster import running_cluster

pytestmark = pytest.mark.e2e


def test_it_names_the_engine_and_an_unreachable_server(page: Page, tmp_path: Path) -> None:
    nowhere = {"engine": "postgres", "postgres": {"host": "127.0.0.1", "port": free_ports(1)[0]}}
    with running_cluster(tmp_path, 1) as cluster:
        assert cluster.leader().stop() == 0     # only a node with data starts without its server
        cluster.configure(storage=nowhere)
        cluster.start()
        opened(page, cluster.leader())
        page.until("document.body.textContent.includes('Store, in PostgreSQL')")
        page.until("document.body.textContent.includes('PostgreSQL at 127.0.0.1')")
