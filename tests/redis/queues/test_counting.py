"""Socket.IO and BullMQ find their servers and workers on other nodes."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.redis.queues.cluster import queue_cluster
from tests.redis.queues.packages import provide

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PROGRAM = Path(__file__).parent / "apps" / "counting_app.cjs"
SOCKETS = {"sockets": 3, "answers": 3}
EXPECTED = {"socket.io": SOCKETS, "socket.io-sharded": SOCKETS, "bullmq": {"workers": 3}}


@pytest.mark.parametrize("library", EXPECTED)
@pytest.mark.sample
def test_each_node_reports_the_whole_cluster(tmp_path: Path, library: str) -> None:
    environment = {**os.environ, **provide("node")}
    with queue_cluster(tmp_path) as cluster:
        command = ["node", str(PROGRAM), library, *(str(node.raft_port) for node in cluster)]
        output = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True, timeout=120).stdout
    assert json.loads(output) == [EXPECTED[library]] * 3
