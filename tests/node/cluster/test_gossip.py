"""The diagnostic reports that nodes exchange arrive unchanged, and are optional."""

from types import SimpleNamespace
from typing import Any, cast

import orjson
import pytest

from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import Raft

pytestmark = pytest.mark.interpreted

PARAMETERS = NodeParameters(
    node_id="node-1", disk=1, tick_ms=5.0, request_timeout_ticks=1, leader_wait_ticks=1, read_retry_ticks=1,
    value_limit_bytes=1, open_limit_bytes=1,
    status_ticks=100, status_expiry_ticks=300, waiting_limit_bytes=1, log_memory_bytes=1, snapshot_log_bytes=1,
    snapshot_chunk_bytes=1, snapshot_window_bytes=1, snapshot_timeout_ticks=1,
)  # fmt: skip
HEADER_BYTES = 16


class Sent:
    """A transport that keeps what is sent."""

    def __init__(self) -> None:
        self.bodies: list[bytes] = []
        self.reached = {"node-2": "db2:9001"}

    def send(self, node_id: str, frame: bytes) -> bool:
        self.bodies.append(frame[HEADER_BYTES:])
        return True

    def flush(self) -> None:
        raise AssertionError("not gossip's")


def gossip(sent: Sent, **options: Any) -> Gossip:
    """That of a follower in term 3."""
    raft = SimpleNamespace(peers=("node-2",), role=0, term=3, commit_index=9, applied_index=8, leader="node-2")
    raft.is_superseded = False
    return Gossip(PARAMETERS, cast("Raft", raft), sent, HashChecker("node-1", timeout_ticks=300), list, **options)


def told(**options: Any) -> bytes:
    sent = Sent()
    gossip(sent, **options).broadcast(0, disks={}, disk_state=0, time=(1, 3))
    (body,) = sent.bodies
    return body


def report_of(body: bytes) -> dict[str, Any]:
    hearing = gossip(Sent())
    hearing.handle_status("node-2", body, 0)
    status = hearing.status_of("node-2", 0)
    assert status is not None
    return status.report


def test_a_report_arrives_unchanged() -> None:
    report = {"load": {"reads": [1, 2], "failed": 0}, "lags": {"node-3": 7}}
    assert report_of(told(report=lambda: report)) == report
    assert report_of(told()) == {}


def test_an_invalid_report_is_a_protocol_error() -> None:
    said = {**orjson.loads(told()), "report": 5}
    with pytest.raises(ValueError, match="invalid peer status"):
        report_of(orjson.dumps(said))
