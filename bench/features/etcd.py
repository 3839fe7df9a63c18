"""The feature benchmarks for etcd. It expires keys only through leases, so `ttls` does not apply."""

from __future__ import annotations

import importlib.util
import json
import socket
from collections.abc import Sequence
from functools import cached_property

from bench.compare import h2load
from bench.compare.etcd import GRPC_HEADERS, Etcd, encoded, post
from bench.compare.grpc import framed, number_field
from bench.compare.loads import Load
from bench.compare.system import BenchmarkError
from bench.features.grpc_stream import Stream

TIMEOUT_S = 30.0
GRANT = Load("put", 64, 16)


class EtcdStore(Etcd):
    """Uses etcd's streaming JSON gateway for watches, and gRPC for leases as etcd's own clients do."""

    features = frozenset({"watchers", "many-watchers", "leases"})

    def missing(self) -> str | None:
        return super().missing() or (None if importlib.util.find_spec("h2") else "h2 (PyPI), for etcd leases")

    @cached_property
    def _stream(self) -> Stream:
        return Stream(self._address(self._leader), "/etcdserverpb.Lease/LeaseKeepAlive")

    def _address(self, url: str) -> tuple[str, int]:
        host, _, port = url.removeprefix("http://").partition(":")
        return host, int(port)

    def close(self) -> None:
        if "_stream" in self.__dict__:
            self._stream.close()

    def watch(self, prefix: str, number: int) -> socket.socket:
        watcher = socket.create_connection(self._address(self._clients[number % len(self._clients)]), TIMEOUT_S)
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        body = json.dumps({"create_request": {"key": encoded(prefix), "range_end": encoded(end)}})
        head = f"POST /v3/watch HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(body)}\r\n\r\n"
        watcher.sendall((head + body).encode())
        response = b""
        while b'"created":true' not in response:
            received = watcher.recv(1 << 16)
            if not received:
                raise BenchmarkError(f"etcd refused a watch: {response[:200]!r}")
            response += received
        return watcher

    def change(self, prefix: str, number: int) -> None:
        post(self._leader, "/v3/kv/put", {"key": encoded(f"{prefix}{number % 100}"), "value": encoded(str(number))})

    def store(self, numbers: range, value: str, ttl_s: int | None) -> None:
        raise NotImplementedError("etcd has no per-key TTL")

    def grant(self, count: int, ttl_s: int) -> Sequence[int]:
        body = self._directory / "grant.body"
        body.write_bytes(framed(number_field(1, ttl_s)))
        self._response_suffix = number_field(3, ttl_s)       # absent if the lease has expired
        leases: list[int] = []
        while len(leases) < count:
            h2load.run(f"{self._leader}/etcdserverpb.Lease/LeaseGrant", GRANT, 1, body=body, headers=GRPC_HEADERS)
            leases = [int(lease["ID"]) for lease in post(self._leader, "/v3/lease/leases", {})["leases"]]
        return leases[:count]

    def keep_alive(self, leases: Sequence[int]) -> None:
        responses = self._stream.request([number_field(1, lease) for lease in leases])
        if not all(response.endswith(self._response_suffix) for response in responses):
            raise BenchmarkError("an etcd lease has expired")
