"""The browser and the cluster shared by the console tests."""

from collections.abc import Iterator

import pytest

from tests.console.browser import Browser, Page
from tests.framework.cluster import Cluster, Node, eventually, running_cluster, unconfigured_node

CONFIG = """
limits:
  leader_wait_ms: 300
console:
  writes: true
"""


@pytest.fixture(scope="package")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Start Chromium, or skip if it is not installed."""
    started = Browser(tmp_path_factory.mktemp("chromium"))
    try:
        yield started
    finally:
        started.close()


@pytest.fixture(scope="package")
def cluster(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start three nodes with console writes enabled. Each test must leave them running and with a leader."""
    with running_cluster(tmp_path_factory.mktemp("console"), extra=CONFIG) as started:
        yield started


@pytest.fixture(scope="package")
def node(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start one node with the default configuration, whose console is read-only."""
    with unconfigured_node(tmp_path_factory.mktemp("read-only")) as started:
        started.start()
        eventually(lambda: started.status().get("is_leader"), within_s=60, what="the node to lead")
        yield started


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """Open an empty page."""
    opened = browser.open()
    yield opened
    opened.close()
