"""The generator against a server that chooses the order of its responses."""

import socket
from concurrent.futures import ThreadPoolExecutor

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.loadgen.generator import drive
from fastkv._core.loadgen.workload import Workload
from fastkv._core.log.command import decode_command

COUNT = 400


def serve(connection):
    """Delay the first insert for half of the run. Return the numbers of the keys that were read."""
    reader, stored, read, delayed, received = FrameReader(1 << 20), {0}, set(), [], 0
    while received < COUNT:
        for opcode, _, _, request, body in reader.feed(connection.recv(1 << 16)):
            received += 1
            number = int((body if opcode == Opcode.GET else decode_command(Kind.ENTRY_PUT, body).key)[-8:])
            due = delayed[:] if received == COUNT // 2 else []
            (delayed if (opcode, number) == (Opcode.PUT, 1) else due).append((opcode, request, number))
            for kind, request_id, key in due:
                (read if kind == Opcode.GET else stored).add(key)
                status = Status.OK if key in stored else Status.KEY_NOT_FOUND
                connection.sendall(encode_frame(kind, 0, status, request_id))
    return read


def test_a_key_is_not_read_before_its_insert_has_completed():
    workload = Workload({"get": 0.8, "insert": 0.2}, distribution="latest", keys=1)
    ours, theirs = socket.socketpair()
    with ThreadPoolExecutor(1) as pool, ours, theirs:
        ours.setblocking(False)
        read = pool.submit(serve, theirs)
        result = drive([ours], workload, depth=4, count=COUNT)
        assert (result["ok"], result["missing"]) == (COUNT, 0)
        assert max(read.result()) > COUNT // 10
