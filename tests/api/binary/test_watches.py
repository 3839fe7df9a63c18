"""Watches of the binary protocol: none outlives its connection, and none that has ended is kept."""

from __future__ import annotations

import socket
from pathlib import Path

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from fastkv.wire.watches import WatchRequest, encode_watch
from tests.framework.in_process import running_node

EVERYTHING = encode_watch(WatchRequest(b"", b""))


def test_a_replaced_refused_or_disconnected_watch_leaves_no_state(tmp_path: Path) -> None:
    def ask(opcode: int, request_id: int, body: bytes) -> int:
        client.sendall(encode_frame(opcode, 0, 0, request_id, body))
        return FrameReader(1 << 16).feed(client.recv(1 << 16))[-1][2]

    with running_node(tmp_path, limits={"watches": 1}) as node:
        with socket.create_connection(("127.0.0.1", node.raft_port), timeout=60) as client:
            assert ask(Opcode.HELLO, 0, encode_hello_body(CLIENT_ROLE, "", "")) == Status.OK
            statuses = [ask(Opcode.WATCH, request_id, EVERYTHING) for request_id in (7, 7, 8)]
            assert statuses == [Status.OK, Status.OK, Status.TOO_MANY_WATCHES]
            assert [list(watches) for watches in node.runtime.binary._watches._open.values()] == [[7]]
        node.until(lambda: not len(node.runtime.service.watches))
