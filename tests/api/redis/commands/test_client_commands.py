"""CLIENT REPLY, LIST, KILL and NO-TOUCH."""

import itertools
from contextlib import closing

import pytest

from fastkv._core.codes import Status
from fastkv.node.requests import recent_reads
from fastkv.service.requests.slices import SMALL_STEPS
from fastkv.wire.peer_requests import PeerReply
from tests.api.redis.client import END
from tests.api.redis.real_redis import RealRedis, installed

MODES = ["client reply on", "client reply off", "client reply skip"]
STEPS = [
    *MODES, "client reply odd", "get k", "nosuch", "reset", "subscribe a b", "psubscribe a*", "ssubscribe a",
    "unsubscribe a", "subscribe",
]  # fmt: skip


def fields_of(line: bytes) -> dict[str, str]:
    return dict(field.split("=") for field in line.decode().split() if "=" in field)


@installed
@pytest.mark.parametrize("protocol", [2, 3])
def test_client_reply_suppresses_the_same_output_as_redis(conn, tmp_path, protocol):
    many = "subscribe " + " ".join(map(str, range(SMALL_STEPS + 1)))
    cases = [*itertools.product(MODES[1:], STEPS, STEPS), (MODES[1], many), (MODES[1], "multi", "subscribe a", "exec")]
    with closing(RealRedis(tmp_path)) as redis:
        for case in cases:
            commands = [MODES[2], f"hello {protocol}", *case, "ping", "reset"]
            real = redis.until(END, *(each.encode().split() for each in commands), [b"end"], connection=0)
            assert conn.output(*commands) + END == real, case


@installed
@pytest.mark.parametrize("commands", [["ping"], ["multi", "get a"], ["client no-touch on", "watch a", "multi", "time"]])
def test_the_list_has_the_fields_of_redis(served, conn, tmp_path, commands):
    with closing(RealRedis(tmp_path)) as redis:
        for each in commands:
            conn(each), redis(*each.encode().split())
        real = fields_of(redis(b"client", b"list", connection=1).splitlines()[1])
    real["flags"] = real["flags"].replace("U", "") or "N"       # it has a Unix socket
    ours = fields_of(served.connect()("client list").splitlines()[0])
    assert list(ours) == list(real)
    for name in "flags", "multi", "watch", "qbuf", "obl", "oll", "events", "cmd":
        assert ours[name] == real[name], name


def test_reset_ends_readonly_and_no_touch(conn):
    conn("client no-touch on"), conn("multi"), conn("readonly"), conn("exec")
    assert fields_of(conn("client info"))["flags"] == "rT"
    conn("reset")
    assert fields_of(conn("client info"))["flags"] == "N"


def test_maxage_kills_only_older_connections(served, conn):
    old, young = served.connect(), served.connect()
    served.session(old).info.started_at -= 1000
    assert conn("client kill maxage 1000 type pubsub") == 0
    assert conn("client kill maxage 1000") == 1
    assert (old.ended(), young("ping")) == (True, b"PONG")


def test_a_kill_that_an_older_node_refuses_is_uncertain(served, conn, monkeypatch):
    async def refuse(request):
        return {"old": PeerReply(Status.INVALID_REQUEST, b"ERR syntax error")}

    monkeypatch.setattr(served.service.peers, "ask_all", refuse)
    assert str(conn("client kill maxage 1")).startswith("UNCERTAIN only some nodes have executed the command; old ")


LONG_TICKS = {"heartbeat_timeout_ms": 500, "election_timeout_ms": 1500}
INSPECTIONS = ["exists k", "type k", "ttl k", "pexpiretime k", "object encoding k", "memory usage k", "watch k"]
READS = ["get k", "eval redis.call('get','k') 0", "watch other", "multi", "get k", "exec"]


@pytest.mark.parametrize(
    ("commands", "is_use"),
    [
        (["get k"], True),
        ([*INSPECTIONS, "multi", "exec", "scan 0 type string"], False),
        (["client no-touch on", *READS], False),
        (["client no-touch on", "touch k"], True),
        (["client no-touch on", "client no-touch off", "get k"], True),
    ],
)
def test_only_a_use_of_a_key_resets_its_idle_time(serve, commands, is_use):
    served = serve(raft=LONG_TICKS)
    client = served.connect("set k v")

    def idle_minutes_after(minutes):
        client("incr other")
        served.node.pass_ticks(1), served.node.pass_ticks(60 * minutes)
        return round(client("object idletime k") / 60)

    assert idle_minutes_after(2) == 0, "reads are not recorded"
    client("config set maxmemory-policy allkeys-lru")
    assert idle_minutes_after(3) == 3
    client.replies(*commands)
    assert idle_minutes_after(1) == (1 if is_use else 4)


def test_old_idle_times_are_kept_with_bounded_memory(serve, monkeypatch):
    monkeypatch.setattr(recent_reads, "MAX_SAMPLES", 100)
    served = serve(raft=LONG_TICKS)
    conn = served.connect("config set maxmemory-policy allkeys-lru")
    for number in range(120):
        conn("set", number, "v")
        served.node.pass_ticks(10)
    assert len(served.node.runtime.node.parts.recent_reads._samples) <= 100
    for number in 0, 50:
        assert conn("object", "idletime", number) == pytest.approx(10 * (120 - number), rel=0.1)
