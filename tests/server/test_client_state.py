"""The memory budget counts every kind of state that a connection can make a node keep.

Each of KINDS is compared with the heap of a real node. The inventories fail for a new place that can hold such state.
"""

import ast
import inspect
import json
import os
import re
import socket
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from hiredis import pack_command

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv.api.binary.server import BinaryServer
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.api.etcd.server import WAITING_METHODS
from fastkv.api.etcd.watch import WatchStream
from fastkv.api.http.connection.protocol import HttpProtocol
from fastkv.api.redis.client_info import ClientInfo
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.api.redis.messaging.subscriber import Subscriber
from fastkv.api.redis.messaging.tracker import Tracker
from fastkv.api.redis.server import RedisServer
from fastkv.api.redis.session import ClientRegistry, RunningCommand, Session
from fastkv.api.redis.watched_keys import WatchedKeys
from fastkv.chaos.local.ports import free_ports
from fastkv.client.addresses import Address
from fastkv.loadgen import runner
from fastkv.wire.watches import WatchRequest, encode_watch
from tests.api.etcd.raw import RawClient, framed
from tests.e2e.capacity import MIB
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.server import heap_probe

PATIENCE_S = 30
FRAME_BYTES = 8 << 10
CLOSED_BYTES = 8 << 10
"""What a closed connection may keep until the next garbage collection."""


class Probed(Cluster):
    """One node whose heap can be measured. Its connections stay open until `held` is closed."""

    def __init__(self, directory: Path) -> None:
        # The first checkpoint allocates megabytes that belong to no connection.
        super().__init__(directory, 1, settings={"storage": {"checkpoint_age_s": 3600}})
        (self.node,), (self.probe_port, self.etcd_port), self.held = self, free_ports(2), ExitStack()

    def heap_bytes(self, *, collects: bool) -> int:
        with socket.create_connection(("127.0.0.1", self.probe_port), PATIENCE_S) as probe:
            probe.sendall(b"%d" % collects)
            return int(probe.recv(100))

    def counted_bytes(self) -> int:
        clients = self.node.request("GET", "/cluster/clients?limit=1000")[1]["clients"]
        return sum(each["memory_bytes"] for each in clients)

    def send(self, port: int, data: bytes) -> socket.socket:
        connection = self.held.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S))
        connection.sendall(data)
        return connection

    def redis(self, *commands: tuple, then: bytes = b"") -> None:
        """Send commands and read their replies. `then` follows them, and gets no reply."""
        connection = self.send(self.node.raft_port, b"".join(map(pack_command, [*commands, ("the-end",)])))
        with connection.makefile("rb") as replies:
            assert any(b"the-end" in line for line in replies)
        connection.sendall(then)

    def http(self, target: bytes, count: int = 1) -> None:
        self.send(self.node.http_port, b"GET %b HTTP/1.1\r\nHost: [::1]\r\n\r\n" % target * count)

    def gateway(self, route: bytes, body: bytes) -> None:
        head = b"POST /v3/%b HTTP/1.1\r\nHost: [::1]\r\nContent-Length: %d\r\n\r\n" % (route, len(body))
        self.send(self.etcd_port, head + body)

    def websocket(self, frames: bytes) -> None:
        head = b"GET /v3/watch HTTP/1.1\r\nHost: [::1]\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
        head += b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %b\r\n\r\n" % b64encode(bytes(16))
        connection = self.send(self.etcd_port, head)
        assert connection.recv(1000).startswith(b"HTTP/1.1 101")
        connection.sendall(frames)

    def grpc(self, method: str, *bodies: bytes, headers: tuple = ()) -> None:
        connection = self.held.enter_context(RawClient(f"http://127.0.0.1:{self.etcd_port}"))
        for body in bodies:
            stream = connection.start(method, b"", headers, end=False)
            for at in range(0, len(body), FRAME_BYTES):
                connection.read_until(lambda of=stream: connection.h2.local_flow_control_window(of) >= FRAME_BYTES)
                connection.h2.send_data(stream, body[at : at + FRAME_BYTES])
            if headers or not METHODS[method].streams_requests:
                connection.h2.end_stream(stream)
        connection.sync()

    def binary_watches(self, keys: list[bytes]) -> None:
        connection = self.held.enter_context(runner.connect(Address("127.0.0.1", self.node.raft_port)))
        connection.settimeout(PATIENCE_S)
        for number, key in enumerate(keys, 1):
            connection.sendall(encode_frame(Opcode.WATCH, 0, 0, number, encode_watch(WatchRequest(key, key + b"z"))))


def name(nbytes: int = 12) -> bytes:
    return os.urandom(nbytes // 2).hex().encode()


def names(count: int, nbytes: int = 12, prefix: bytes = b"") -> list[bytes]:
    return [prefix + name(nbytes) for _ in range(count)]


def track_prefixes() -> tuple:
    return "client", "tracking", "on", "bcast", *(word for each in names(256, 4000) for word in ("prefix", each))


def encoded(message) -> bytes:
    return framed(message.SerializeToString())


def etcd_watches(keys: list[bytes]) -> bytes:
    return b"".join(encoded(pb.WatchRequest(create_request={"key": key, "range_end": key + b"z"})) for key in keys)


def json_watches() -> bytes:
    return "".join(json.dumps({"create_request": {"key": b64encode(key).decode()}}) for key in names(200)).encode()


def websocket_watches() -> bytes:
    body = json_watches()
    return b"\x81\xfe" + len(body).to_bytes(2) + bytes(4) + body


JSON_WATCH = ((":path", "/v3/watch"), ("content-type", "application/json"))
KINDS: dict[str, tuple[int, Callable[[Probed], object]]] = {
    "Redis connections": (300, lambda at: at.redis(("get", "k"))),
    "names": (300, lambda at: at.redis(("client", "setname", name(1024)))),
    "reply buffer": (100, lambda at: at.redis(("getrange", "large/1", 0, 30_000))),
    "request buffer": (8, lambda at: at.redis(("exists", *names(100, 4000)))),
    "incomplete command": (2, lambda at: at.redis(then=b"*900000\r\n" + b"$0\r\n\r\n" * 100_000)),
    "tracked prefixes": (3, lambda at: at.redis(track_prefixes())),
    "channels": (2, lambda at: at.redis(("subscribe", *names(2000)), ("ssubscribe", *names(200, 4000)))),
    "patterns": (3, lambda at: at.redis(("psubscribe", *names(2000)))),
    "notifications": (1, lambda at: at.redis(("psubscribe", *names(80, prefix=b"__key*")))),
    "WATCH": (2, lambda at: at.redis(("watch", *names(5000), *names(200, 4000)))),
    "failed WATCH": (2, lambda at: at.redis(("watch", *names(5000), *names(200, 4000), name(5000)))),
    "short MULTI": (10, lambda at: at.redis(then=b"MULTI\r\n" + pack_command(("set", "k", bytes(250_000))))),
    "long MULTI": (2, lambda at: at.redis(then=b"MULTI\r\n" + b"SET k %b\r\nCLIENT ID\r\n" % name(999) * 500)),
    "blocked clients": (200, lambda at: at.redis(then=pack_command(("blpop", name(), 0)))),
    "blocked on many keys": (2, lambda at: at.redis(then=pack_command(("blpop", *names(5000), 0)))),
    "blocked on long keys": (2, lambda at: at.redis(then=pack_command(("blpop", *names(100, 4000), 0)))),
    "binary watches": (2, lambda at: at.binary_watches(names(500) + names(50, 4000))),
    "HTTP watches": (100, lambda at: at.http(b"/watch?prefix=" + name(4000))),
    "long polls": (100, lambda at: at.http(b"/kv/%b?after=0&wait=600" % name(4000))),
    "queued HTTP requests": (10, lambda at: at.http(b"/watch?prefix=" + name(4000), 50)),
    "incomplete HTTP head": (40, lambda at: at.send(at.node.http_port, b"GET / HTTP/1.1\r\nX: " + name(60_000))),
    "gRPC connections": (80, lambda at: at.grpc("Health/Check", framed(b""))),
    "Watch/Watch": (2, lambda at: at.grpc("Watch/Watch", etcd_watches(names(500) + names(50, 4000)))),
    "JSON watches": (8, lambda at: at.gateway(b"watch", json_watches())),
    "JSON watches on HTTP/2": (8, lambda at: at.grpc("Watch/Watch", json_watches(), headers=JSON_WATCH)),
    "WebSocket watches": (8, lambda at: at.websocket(websocket_watches())),
    "incomplete WebSocket message": (40, lambda at: at.websocket(b"\x81\xfe\xff\xff" + bytes(60_000))),
    "Health/Watch": (10, lambda at: at.grpc("Health/Watch", *[framed(b"")] * 150)),
    "Lease/LeaseKeepAlive": (5, lambda at: at.grpc("Lease/LeaseKeepAlive", *[framed(b"")] * 150)),
    "Election/Observe": (1, lambda at: at.grpc("Election/Observe", *[encoded(pb.LeaderRequest(name=b"large"))] * 8)),
    "Election/Campaign": (1, lambda at: at.grpc("Election/Campaign", *[encoded(pb.CampaignRequest(name=b"e"))] * 150)),
    "Lock/Lock": (1, lambda at: at.grpc("Lock/Lock", *[encoded(pb.LockRequest(name=b"l"))] * 150)),
}
"""How many connections hold a few megabytes, and what each of them does."""

FIELDS = {
    Session: "clients command connection id identity info queue service state subscriber watched",
    RunningCommand: "deadline earlier_receivers held receivers",
    ClientInfo: "is_for_one_shard library library_version local_port name on_cluster_port on_sentinel_port peer "
    "proxy_stage started_at sync_options",
    Subscriber: "_held _id _info _registry _unconfirmed connection names",
    WatchedKeys: "revisions slots",
    Tracker: "client id mode pending permissions prefixes redirect",
    ClientRegistry: "_first_id backups budget channels counts denials scripts invalidations listing monitor pause "
    "changing_users masters may_spublish run_id script_messages service sessions started_at stats stats_at_reset "
    "cursors remote_notifications",
    RedisServer: "clients _config _encryption _guests _listeners _next_changes _node _service _slot_follower "
    "_tasks block connections failover limit pops receive_budget requests stats "
    "_ingress _outbox _path _peers script_calls track_forwarded",
    BinaryServer: "_backups _config _directory _disk _disks _encryption _hello_timers _http_requests _identities "
    "_limit _node _on_peer _range_deletions _redis _restored _server _service _watches connections "
    "peer_frame receive_budget trial_requests _ingress _outbox _peers _versions _redis_parts _unnamed_shard",
    HttpProtocol: "_output _parser _queue _receiver _reservation _reserved _transport caller network probes_only "
    "server since",
    WatchStream: "_context _detached _history _loop _progress_revision _progress_timer _registry _requests _service "
    "_shared _wanting_progress _watches call encode limit_bytes memory_bytes",
}
"""The fields, besides counters and flags, that are known to be counted, or bounded for the whole node."""


@pytest.fixture(scope="module")
def probed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Probed]:
    with closing(Probed(tmp_path_factory.mktemp("state"))) as cluster:
        cluster.node.start(
            wrap=(sys.executable, "-P", heap_probe.__file__, str(cluster.probe_port)),
            environment={"PYTHONMALLOC": "malloc", "KV_ETCD_PORT": str(cluster.etcd_port)},
        )
        assert cluster.leader().put("large/1", "v" * 400_000)[0] == 201
        yield cluster


@pytest.mark.e2e
@pytest.mark.parametrize("kind", KINDS)
def test_the_counted_memory_is_close_to_the_heap(probed: Probed, kind: str) -> None:
    count, connect = KINDS[kind]
    before_bytes, samples = probed.heap_bytes(collects=True), [(0, 0)]

    def is_close() -> bool:
        counted_bytes, heap_bytes = probed.counted_bytes(), probed.heap_bytes(collects=False) - before_bytes
        samples.append((counted_bytes, heap_bytes))
        print(f"counted {counted_bytes} of {heap_bytes} bytes")
        return counted_bytes == samples[-2][0] > MIB and 0.6 * heap_bytes < counted_bytes < 3 * heap_bytes

    def is_freed() -> bool:
        return probed.heap_bytes(collects=False) - before_bytes < samples[-1][1] // 2 + count * CLOSED_BYTES

    with probed.held:
        for _ in range(count):
            connect(probed)
        eventually(is_close, within_s=PATIENCE_S, what=f"{kind} to be counted")
    eventually(lambda: probed.counted_bytes() < 20_000, within_s=PATIENCE_S, what="all connections to close")
    eventually(is_freed, within_s=PATIENCE_S, what=f"{kind} to be freed without a garbage collection")


@pytest.mark.interpreted
@pytest.mark.parametrize("holder", FIELDS)
def test_a_new_field_is_counted(holder: type) -> None:
    (definition,) = ast.parse(inspect.getsource(holder)).body
    fields, numbers = set(), set()
    for node in ast.walk(definition):
        if isinstance(node, ast.Assign | ast.AnnAssign):
            targets = " ".join(map(ast.unparse, node.targets if isinstance(node, ast.Assign) else [node.target]))
            is_number = isinstance(node.value, ast.Constant) and isinstance(node.value.value, int | float)
            found = [targets] if node in definition.body else re.findall(r"self\.(\w+)", targets)
            (numbers if is_number else fields).update(found)
    new = fields - numbers - set(FIELDS[holder].split())
    assert not new, "add these to FIELDS; if a client can make one grow, also to `memory_bytes` and to KINDS"


def test_a_new_etcd_stream_is_counted() -> None:
    waiting = {key for key, each in METHODS.items() if each.streams_responses or each.path.encode() in WAITING_METHODS}
    assert waiting - KINDS.keys() == {"Maintenance/Snapshot"}, "a node has at most four backups"


@pytest.mark.e2e
def test_no_session_command_keeps_its_arguments_uncounted(probed: Probed) -> None:
    def uncounted_bytes() -> int:
        eventually(lambda: probed.counted_bytes() < MIB / 4, within_s=PATIENCE_S, what="earlier connections to close")
        before_bytes = probed.heap_bytes(collects=True)
        with probed.held:
            for words, command in COMMANDS.items():
                count = abs(command.arity) - words.count(b"|") - 1 or command.arity < 0
                if command.on_session and count and words not in (b"quit", b"script|load"):
                    probed.redis(*[(*words.split(b"|"), *names(count, 50_000)) for _ in range(40)])
            return probed.heap_bytes(collects=True) - before_bytes - probed.counted_bytes()

    # The heap includes the node's background work, but kept arguments would show in every round.
    assert any(uncounted_bytes() < 1.5 * MIB for _ in range(3))


ACCUMULATED: dict[str, tuple[int, Callable[[], list[tuple]]]] = {
    "tracked prefixes": (1, lambda: [track_prefixes()]),
    "shard channels": (1, lambda: [("ssubscribe", *names(256, 4000))]),
    "channels on three nodes": (3, lambda: [("subscribe", *names(256, 4000))]),
    "short patterns on three nodes": (3, lambda: [("psubscribe", *names(1500))]),
    "names": (1, lambda: [("client", "setname", name(MIB))]),
    "queued commands": (1, lambda: [("multi",), *(("get", key) for key in names(256, 4000))]),
}
"""The number of nodes, and the commands of each connection. None of them reads or writes, so the node stays idle."""


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.real_start
@pytest.mark.parametrize("kind", ACCUMULATED)
def test_the_state_of_connections_cannot_exceed_the_budget(tmp_path: Path, kind: str) -> None:
    nodes, commands = ACCUMULATED[kind]
    settings = {"limits": {"memory_bytes": "256MiB"}, "raft": {"election_timeout_ms": 5000}}
    with running_cluster(tmp_path, nodes, settings=settings) as cluster, ExitStack() as stack:
        node = cluster.leader()
        bystander = stack.enter_context(redis_client(node))
        own_id = bystander.client_id()
        for _ in range(300):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.raft_port), PATIENCE_S))
            with suppress(ConnectionError):     # it may be the one that is disconnected
                connection.sendall(b"".join(map(pack_command, [*commands(), ("ping", "the-end")])))
                last = b"+QUEUED" if kind == "queued commands" else b"the-end"
                with connection.makefile("rb") as replies:
                    assert not next((line for line in replies if line.startswith((last, b"-"))), b"").startswith(b"-")
        assert max(each.memory_bytes("VmHWM") for each in cluster) < 256 * MIB
        assert node.metric("clients_evicted_total") > 0
        assert bystander.client_id() == own_id
