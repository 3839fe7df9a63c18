"""Passes each frame from a peer to the part of a node that it is for."""

from typing import Final

from fastkv._core.codes import Opcode, Status
from fastkv.node.node import Node
from fastkv.wire.commands import decode_execute
from fastkv.wire.peer import (
    RELAY_FROM,
    RELAY_REFERENCE,
    RELAY_TO,
    decode_append,
    decode_forward,
    decode_raft,
    decode_relay,
    encode_no_snapshot,
)

_APPEND: Final = int(Opcode.APPEND)
_RAFT: Final = int(Opcode.RAFT)
_RELAY: Final = int(Opcode.RELAY)


def handle_frame(
    node: Node, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool = False
) -> None:
    """Handle a frame from `node_id`. Raise ValueError on a protocol violation; the caller must close the link.

    `is_alone` means that nothing else has arrived with it on its connection.
    """
    ignored, foreign = node.parts.members.wrong_disk_ids, node.parts.members.foreign_ids
    if len(foreign) > 0 and node_id in foreign:
        raise ValueError("it belongs to another cluster with the same name")
    if len(ignored) > 0 and node_id in ignored:
        return
    node.parts.host.count_ticks()
    if opcode == _APPEND:
        node.handle_append(decode_append(node_id, node.raft.node_id, body), len(body), is_alone=is_alone)
    elif opcode == _RAFT:
        node.handle_message(decode_raft(node_id, node.raft.node_id, body), is_alone=is_alone)
    elif opcode == _RELAY:
        _handle_relay(node, node_id, code, body, is_alone)
    else:
        _handle_other_frame(node, node_id, opcode, code, request_id, body)
        node.ingress.request_wake()


def _handle_relay(node: Node, node_id: str, code: int, body: bytes, is_alone: bool) -> None:
    parts = node.parts
    node_ids, rest = decode_relay(code, body)
    if code == RELAY_FROM:
        handle_frame(node, node_ids[0], _APPEND, 0, 0, rest, is_alone)
    elif code == RELAY_TO:
        parts.relay.pass_on(node_id, node_ids, rest)
        parts.sender.flush()
        handle_frame(node, node_id, _APPEND, 0, 0, rest, is_alone)
    elif code == RELAY_REFERENCE:
        if not parts.installer.restarting:
            parts.relay.complete(node_id, node_ids[0], rest)
            parts.sender.flush()
    else:
        parts.receiver.receive_notice(decode_raft(node_id, node.raft.node_id, rest), node_ids[0])
        node.ingress.request_wake()


def _handle_other_frame(node: Node, node_id: str, opcode: int, code: int, request_id: int, body: bytes) -> None:
    parts = node.parts
    now = parts.ticks.request_now
    if opcode == Opcode.FORWARD:
        parts.proposer.receive(node_id, request_id, decode_forward(body), code, parts.ingress.refuse_writes, now)
    elif opcode == Opcode.FORWARD_REPLY:
        if not parts.raft.is_superseded:        # otherwise the write may be lost, and `follow_timeline` says so
            parts.writes.handle_reply(node_id, request_id, code, body)
    elif opcode == Opcode.EXECUTE:
        parts.command_leader.receive(node_id, decode_execute(request_id, code, body), now)
    elif opcode == Opcode.EXECUTE_REPLY:
        if not parts.raft.is_superseded:
            parts.commands.handle_reply(request_id, code, body)
    elif opcode == Opcode.PEER_STATUS:
        node.peers.handle_status(node_id, body)
    elif opcode == Opcode.RECENT_READS:
        parts.recent_reads.receive(body)
    elif opcode == Opcode.SNAPSHOT_ASK:
        if parts.raft.is_superseded:
            parts.host.transport.send(node_id, encode_no_snapshot(Status.KEY_NOT_FOUND))
        elif not parts.hash_checker.alarm:
            parts.snapshots.handle_request(node_id, body)
    elif opcode == Opcode.SNAPSHOT_CHUNK:
        parts.fetch.handle_chunk(node_id, code, body)
    elif opcode == Opcode.ADMIN:
        parts.admin.handle_forward(node_id, request_id, body, now, stamp=code)
    elif opcode == Opcode.ADMIN_REPLY:
        parts.admin.handle_forward_reply(node_id, request_id, code, body)
    else:
        raise ValueError(f"unexpected opcode {opcode:#x} from a peer")
