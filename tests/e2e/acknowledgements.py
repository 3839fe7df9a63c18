"""Finds the writes that were acknowledged before they were durable."""

import os
import socket
import struct

from fastkv._core.codes import FRAME_HEADER_BYTES, FrameFlag, Kind, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.command import encode_command
from fastkv.client.addresses import Address
from fastkv.loadgen import runner
from tests.e2e import trace

WRITES_EACH = 50


def key_of(request_id: int) -> bytes:
    return f"traced-key-{request_id:08}".encode()


def ack_of(request_id: int) -> bytes:
    """The end of the header of the answer: opcode, flags, status, request id."""
    return struct.pack("<BBHQ", Opcode.PUT, FrameFlag.RESPONSE | FrameFlag.CREATED, Status.OK, request_id)


def write(address: Address, first_id: int) -> None:
    """Writes one after the other, on one connection."""
    with runner.connect(address) as client:
        client.settimeout(30)
        for request_id in range(first_id, first_id + WRITES_EACH):
            command = encode_command(Kind.ENTRY_PUT, key_of(request_id), os.urandom(100))
            client.sendall(encode_frame(Opcode.PUT, 0, 0, request_id, command))
            assert ack_of(request_id) in receive(client, FRAME_HEADER_BYTES + 8)


def receive(client: socket.socket, nbytes: int) -> bytes:
    received = b""
    while len(received) < nbytes:
        part = client.recv(nbytes - len(received))
        assert part, "the node hung up"
        received += part
    return received


def early_acks(traces: dict[str, list[trace.Call]], leader: str, request_ids: range) -> list[int]:
    """The writes that were acknowledged before a majority had them on disk."""
    early = []
    for request_id in request_ids:
        acked = trace.sent_at(traces[leader], ack_of(request_id))
        assert acked is not None, f"no answer to {request_id} was traced"
        durable = [trace.durable_at(traced, key_of(request_id)) for traced in traces.values()]
        before = [at for at in durable if at is not None and at <= acked]
        if len(before) <= len(traces) // 2:
            early.append(request_id)
    return early
