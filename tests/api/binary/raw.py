"""A client of the binary protocol that sends exactly the frames that a test gives it."""

import socket
import struct

from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from tests.framework.cluster import Node


class RawClient:
    def __init__(self, node: Node) -> None:
        with socket.create_connection(("127.0.0.1", node.raft_port), timeout=60) as connection:
            self.stream = connection.makefile("rwb")
        assert self.ask(Opcode.HELLO, encode_hello_body(CLIENT_ROLE, "", ""))[0] == Status.OK

    def send(self, opcode: int, body: bytes, request_id: int = 0) -> None:
        """Buffer a request until `ask` or `stream.flush`."""
        self.stream.write(encode_frame(opcode, 0, 0, request_id, body))

    def ask(self, opcode: int, body: bytes, request_id: int = 0) -> tuple[int, bytes]:
        """Send a request, and return the status and the body of the next frame."""
        self.send(opcode, body, request_id)
        self.stream.flush()
        return self.receive()

    def receive(self) -> tuple[int, bytes]:
        """Return the status and the body of the next frame."""
        length, _, _, status, _ = struct.unpack("<IBBHQ", self.stream.read(FRAME_HEADER_BYTES))
        return status, self.stream.read(length)
