"""Opens connections to a cluster and runs the compiled load generator (`_core.loadgen.generator`) on them.

A `Workload` defines the operations; the parameters of `run` define their number and rate. `run` and `fill` block, and
return the dictionary that `generator.pyi` describes.
"""

import socket
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from itertools import cycle, islice
from typing import Any, Literal

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.loadgen.generator import drive
from fastkv._core.loadgen.histogram import Histogram
from fastkv._core.loadgen.redis_workload import RedisGenerator, RedisWorkload
from fastkv._core.loadgen.workload import Workload
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.plaintext import require_loopback
from fastkv.loadgen.redis import redis_handshake
from fastkv.loadgen.tls import LoadTls, TlsSocket
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body

HELLO_TIMEOUT_S = 5.0
RESPONSE_LIMIT_BYTES = 1 << 16
UNLIMITED_COUNT = 1 << 40
"""A `count` that is never reached, for runs that are limited by time."""

MIXES: dict[str, tuple[dict[str, float], Literal["uniform", "zipfian", "latest"]]] = {
    "writes": ({"put": 1}, "uniform"),
    "reads": ({"get": 1}, "uniform"),
    "mixed": ({"get": 1, "put": 1}, "uniform"),
    "transactions": ({"transact": 1}, "uniform"),
    "ycsb-a": ({"get": 0.5, "put": 0.5}, "zipfian"),
    "ycsb-b": ({"get": 0.95, "put": 0.05}, "zipfian"),
    "ycsb-c": ({"get": 1}, "zipfian"),
    "ycsb-d": ({"get": 0.95, "insert": 0.05}, "latest"),
    "ycsb-e": ({"scan": 0.95, "insert": 0.05}, "zipfian"),
    "ycsb-f": ({"get": 0.5, "modify": 0.5}, "zipfian"),
}
"""The named workloads. `ycsb-…` are the core workloads of YCSB (Cooper et al., SoCC 2010, table 2)."""


def connect(
    address: Address, tls: LoadTls | None = None, credentials: bytes = b"", workload: Workload | None = None, *,
    trusted_network: bool = False,
) -> socket.socket | TlsSocket:  # fmt: skip
    """Connect, perform the handshake of the workload's protocol, and return a non-blocking socket.

    Raises ConnectionError with the server's message if the handshake is refused, and another OSError if the server is
    unreachable. Raises TlsRequired instead of exposing the credentials.
    """
    connected = socket.create_connection(address, timeout=HELLO_TIMEOUT_S)
    client: socket.socket | TlsSocket = connected
    try:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            connected.settimeout(None)      # OpenSSL needs a blocking socket for the handshake
            client = TlsSocket(connected, tls)
        elif credentials and not trusted_network:
            require_loopback(address, connected.getpeername()[0])
        if isinstance(workload, RedisWorkload):
            redis_handshake(client, credentials, stale=workload.stale, db=workload.db)
        else:
            client.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, encode_hello_body(CLIENT_ROLE, "", "", credentials)))
            opcode, _, status, _, body = _read_response(client)
            if opcode != Opcode.HELLO or status != Status.OK:
                raise ConnectionError(f"{address} refused the HELLO: {body.decode(errors='replace')}")
        client.setblocking(False)
    except BaseException:
        client.close()
        raise
    return client


def _read_response(client: socket.socket | TlsSocket) -> tuple[int, int, int, int, bytes]:
    reader = FrameReader(RESPONSE_LIMIT_BYTES)
    while True:
        received = client.recv(RESPONSE_LIMIT_BYTES)
        if not received:
            raise ConnectionError("the server closed the connection during HELLO")
        for frame in reader.feed(received):
            return frame


def run(
    endpoints: str | Iterable[str],
    workload: Workload,
    *,
    connections: int = 1,
    depth: int = 1,
    count: int = 10_000,
    rate: float | None = None,
    max_seconds: float = 60.0,
    seed: int = 1,
    on_progress: Callable[[int], object] | None = None,
    latencies: Histogram | None = None,
    tls: LoadTls | None = None,
    credentials: bytes = b"",
    trusted_network: bool = False,
) -> dict[str, Any]:
    """Run `count` operations, or stop after `max_seconds`.

    The connections are spread evenly over the endpoints. With `rate`, that many operations per second are due at random
    times, regardless of the cluster's speed, and at most `connections` × `depth` are in flight (open loop). Without it,
    that many are always in flight (closed loop).

    `on_progress(responses)` is called about ten times per second. If it returns True, nothing more is sent, and the run
    ends once the requests in flight are answered. An exception from it, or KeyboardInterrupt, ends the run immediately.
    The run's latencies are also added to `latencies`.

    Raises OSError if a connection cannot be opened, and ValueError for invalid parameters.
    """
    if connections < 1:
        raise ValueError(f"connections must be greater than 0, got {connections}")
    with ExitStack() as opened:
        sockets: list[socket.socket | TlsSocket] = []
        for address in islice(cycle(parse_endpoints(endpoints)), connections):
            sockets.append(connect(address, tls, credentials, workload, trusted_network=trusted_network))
            opened.callback(sockets[-1].close)
        return drive(
            sockets, workload, depth=depth, count=count, rate=rate, max_seconds=max_seconds, seed=seed,
            on_progress=on_progress, latencies=latencies,
            generator=RedisGenerator() if isinstance(workload, RedisWorkload) else None,
        )  # fmt: skip


def fill(
    endpoints: str | Iterable[str],
    *,
    keys: int = 100_000,
    key_bytes: int = 16,
    value_bytes: int = 128,
    db: int = 0,
    connections: int = 16,
    depth: int = 64,
    max_seconds: float = 600.0,
    on_progress: Callable[[int], object] | None = None,
    tls: LoadTls | None = None,
    credentials: bytes = b"",
    trusted_network: bool = False,
) -> dict[str, Any]:
    """Write every key once, in order."""
    inserts = Workload({"insert": 1.0}, keys=0, key_bytes=key_bytes, value_bytes=value_bytes, db=db)
    return run(
        endpoints, inserts, connections=connections, depth=depth, count=keys, max_seconds=max_seconds,
        on_progress=on_progress, tls=tls, credentials=credentials, trusted_network=trusted_network,
    )  # fmt: skip
