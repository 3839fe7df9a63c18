"""node-redis' JSON interface works unchanged."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs("node")]


@pytest.mark.parametrize("protocol", [pytest.param("2", marks=pytest.mark.sample), "3"])
def test_node_redis(cluster: Cluster, modules: Path, protocol: str) -> None:
    command = ["node", modules / "documents.mjs", str(cluster.followers()[0].raft_port), protocol]
    replies = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=120).stdout)
    assert replies == [None, [1.5], [0], [2], [{"b": 1}], ["number"], "OK", {"n": 1.5, "on": False, "list": ["a"]}]
