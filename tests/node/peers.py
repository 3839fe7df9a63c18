"""Plays the peers of a node under test."""

from typing import Any

import orjson

from fastkv._core.codes import FRAME_HEADER_BYTES, Kind, Opcode
from fastkv.model.raft_log_types import Segment
from fastkv.node.dispatch import handle_frame
from fastkv.raft import Message
from fastkv.raft.conf_change import MembershipHistory
from fastkv.raft.messages import APPEND, APPEND_REPLY
from fastkv.wire.peer import encode_forward
from tests.kv.machine import segment
from tests.node.conftest import Bench

STATUS: dict[str, Any] = {
    "role": 0, "term": 1, "commit": 0, "applied": 0, "leader": "", "raft": "", "http": "", "hashes": [], "disks": {},
    "room": True, "disk_state": 0, "protocol": 11, "release": "", "report": {},
}  # fmt: skip


def receive_status(bench: Bench, node_id: str, **said: object) -> None:
    """A node tells what it is. Unless it names another version, it keeps its cluster at 11."""
    handle_frame(bench.node, node_id, Opcode.PEER_STATUS, 0, 0, orjson.dumps({**STATUS, **said}))


def set_membership(raft, membership) -> None:
    """Replace the latest membership, without an entry."""
    raft.history = MembershipHistory(raft.history.index, membership)
    raft.membership = membership


def acknowledge(bench: Bench) -> None:
    """Everybody has the whole log."""
    for follower in bench.node.raft.peers:
        bench.receive(Message(APPEND_REPLY, follower, "node-1", 1, index=bench.node.raft.log.last_index))
    bench.sync()


def change_rules(bench: Bench, **change: object) -> list[int]:
    """Begin a change, and return where its outcome will be."""
    outcome: list[int] = []
    asked = {"do": "rules", **(change or {"set": "user", "name": "root", "roles": ["admin"]})}
    bench.node.admin(asked, lambda status, _: outcome.append(status))
    bench.node.run_iteration()
    return outcome


def append(bench: Bench, *entries: tuple[int, bytes], commit: int = 0) -> None:
    """Deliver the next entries from node-2, the leader of term 1."""
    log = bench.node.raft.log
    segments = [segment(log.last_index + 1, *entries)]
    bench.receive(Message(APPEND, "node-2", "node-1", 1, log.last_index, log.last_term, commit, segments=segments))


def begin_term(bench: Bench, leader: str, term: int, *, after: int | None = None) -> None:
    """Commit a new leader's first entry. It replaces those `after` an index; by default, it follows the whole log."""
    log = bench.node.raft.log
    index = log.last_index if after is None else after
    first = Segment(index + 1, term, segment(1, (Kind.NOOP, b"")).batch)
    bench.receive(Message(APPEND, leader, "node-1", term, index, log.term(index), index + 1, segments=[first]))
    bench.sync()


def forward(bench: Bench, *entries: tuple[int, bytes], stamp: int = 0) -> None:
    """Deliver a batch that node-3 forwards with the ID 9."""
    body = encode_forward(9, segment(1, *entries).batch)[FRAME_HEADER_BYTES:]
    handle_frame(bench.node, "node-3", Opcode.FORWARD, stamp, 9, body)
    bench.node.run_iteration()
