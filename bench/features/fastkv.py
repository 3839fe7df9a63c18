"""The feature benchmarks for fastkv, over its binary protocol."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from functools import cached_property

import fastkv
from bench.compare.fastkv import FastKV
from bench.compare.system import BenchmarkError
from fastkv._core.codes import Kind, LeaseOp, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.log.command import encode_command, prefix_end
from fastkv.client.addresses import parse_endpoints
from fastkv.loadgen import runner
from fastkv.wire.transactions import encode_lease_argument
from fastkv.wire.watches import WatchRequest, encode_watch

RESPONSE_LIMIT_BYTES = 1 << 20


class FastKVStore(FastKV):
    """Spreads watchers over the nodes, and sends everything else to the leader."""

    features = frozenset({"watchers", "many-watchers", "ttls", "leases"})

    @cached_property
    def _client(self) -> fastkv.Client:
        return fastkv.connect(self._nodes.endpoints)

    @cached_property
    def _connection(self) -> socket.socket:
        return self._connect(self._nodes.leader_address())

    def _connect(self, address: str) -> socket.socket:
        connection = runner.connect(parse_endpoints(address)[0])
        connection.setblocking(True)
        return connection

    def close(self) -> None:
        for opened in (self.__dict__.get("_client"), self.__dict__.get("_connection")):
            if opened is not None:
                opened.close()

    def watch(self, prefix: str, number: int) -> socket.socket:
        names = self._nodes.names
        watcher = self._connect(self._nodes.address(names[number % len(names)]))
        request = WatchRequest(prefix.encode(), prefix_end(prefix.encode()))
        _request(watcher, [(Opcode.WATCH, encode_watch(request))])
        return watcher

    def change(self, prefix: str, number: int) -> None:
        self._client.put(f"{prefix}{number % 100}", str(number))

    def store(self, numbers: range, value: str, ttl_s: int | None) -> None:
        self._client.put_many({f"more-{number:011}": value for number in numbers}, ttl=ttl_s)

    def grant(self, count: int, ttl_s: int) -> Sequence[int]:
        leases: list[int] = []
        while len(leases) < count:
            granted = self._lease(LeaseOp.GRANT, [0] * min(1000, count - len(leases)), 1000 * ttl_s)
            leases += [int.from_bytes(response[8:16], "little") for response in granted]
        return leases

    def keep_alive(self, leases: Sequence[int]) -> None:
        self._lease(LeaseOp.KEEP_ALIVE, leases)

    def _lease(self, op: LeaseOp, leases: Sequence[int], ttl_ms: int = 0) -> list[bytes]:
        arguments = (encode_lease_argument(op, lease, ttl_ms) for lease in leases)
        requests = [(Opcode.LEASE, encode_command(Kind.ENTRY_LEASE, b"", argument)) for argument in arguments]
        return _request(self._connection, requests)


def _request(connection: socket.socket, requests: Sequence[tuple[Opcode, bytes]]) -> list[bytes]:
    """Pipeline the requests and return the responses in order. Raises BenchmarkError if any fails."""
    connection.sendall(b"".join(encode_frame(opcode, 0, 0, at, body) for at, (opcode, body) in enumerate(requests)))
    responses: dict[int, bytes] = {}
    reader = FrameReader(RESPONSE_LIMIT_BYTES)
    while len(responses) < len(requests):
        received = connection.recv(RESPONSE_LIMIT_BYTES)
        if not received:
            raise BenchmarkError("fastkv closed the connection")
        for _, _, status, request_id, body in reader.feed(received):
            if status != Status.OK:
                raise BenchmarkError(f"fastkv request failed with {Status(status).name}")
            responses[request_id] = body
    return [responses[at] for at in range(len(requests))]
