"""Every kind of deadline is safe from steps of the wall clock, and from keep-alives during a long request."""

import pytest

from fastkv._core.codes import LeaseOp, Status
from fastkv._core.redis.internal_commands.renew_logins import LOGIN, RENEW_LOGINS
from fastkv.node.clocks.cluster_time import TOLERATED_LAG_MS
from tests.marks import expect_mark
from tests.node.requests.leader import TTL_MS, Cluster

FIELDS = 2000
STEP_MS = 1000


def call(cluster, *arguments, **options):
    status, reply = cluster.finish(cluster.redis(*arguments, **options))
    assert status == Status.OK, reply
    return reply


def expire_field(cluster, ttl_ms=TTL_MS, name=b"f"):
    call(cluster, b"hsetex", b"h", b"px", b"%d" % ttl_ms, b"fields", b"1", name, b"v")


def log_in(cluster):
    now_ms = cluster.node.time.now_ms
    call(cluster, RENEW_LOGINS, b"%d" % now_ms, LOGIN.pack(b"a", now_ms + 1) + LOGIN.pack(b"b", now_ms + TTL_MS))


KINDS = {
    "key": lambda cluster: call(cluster, b"psetex", b"k", b"%d" % TTL_MS, b"v"),
    "lease": Cluster.hold_lock,
    "field": expire_field,
    "login": log_in,
}


def lag_after(cluster, duration_ms):
    for _ in range(duration_ms // 5):
        cluster.wall_ms += 5
        cluster.step()
    return cluster.wall_ms - cluster.node.time.now_ms


@pytest.mark.parametrize("kind", KINDS)
def test_the_time_follows_a_step_of_the_wall_clock_only_after_the_last_deadline(kind):
    cluster = Cluster()
    KINDS[kind](cluster)
    cluster.wall_ms = cluster.node.time.now_ms + STEP_MS
    assert lag_after(cluster, TTL_MS * 3 // 4) >= STEP_MS - 1
    assert lag_after(cluster, 2 * STEP_MS) <= TOLERATED_LAG_MS


def test_deleted_fields_do_not_hold_the_time_back():
    cluster = Cluster()
    cluster.finish(cluster.redis(b"rpush", b"has pages", *[bytes(1000)] * 20))
    expire_field(cluster, 3_600_000, b"first")
    expire_field(cluster, 7_200_000, b"second")
    call(cluster, b"hdel", b"h", b"first")
    cluster.wall_ms = cluster.node.time.now_ms + STEP_MS
    assert lag_after(cluster, STEP_MS) >= STEP_MS - 1
    call(cluster, b"del", b"h")
    assert lag_after(cluster, 2 * STEP_MS) <= TOLERATED_LAG_MS


def keep_alive_during(cluster, answers):
    """Renew a lease until a paused request has ended, and return its reply."""
    cluster.step(3)
    assert cluster.machine.is_pinned
    while not answers:
        assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK
    return answers[0][3]


@pytest.mark.parametrize("command", [(b"hgetall", b"h"), (b"eval", b"return redis.call('hgetall', 'h')", b"0")])
@expect_mark("keep-alive overtook a long request")
def test_a_paused_request_sees_the_fields_as_of_its_start(command):
    cluster = Cluster()
    first_ms = cluster.node.time.now_ms + 600_000
    fill = b"for i = 1, %d do redis.call('hsetex', 'h', 'pxat', %d + i, 'fields', 1, i, 'v') end" % (FIELDS, first_ms)
    call(cluster, b"eval", fill, b"0")
    cluster.clock_ns += (first_ms - cluster.node.time.now_ms) * 1_000_000
    cluster.hold_lock()
    header, *lines = keep_alive_during(cluster, cluster.redis(*command)).splitlines()
    assert header == b"*%d" % (len(lines) // 2)
    assert FIELDS // 2 < lines.count(b"v") < FIELDS


@pytest.mark.parametrize("renews", [True, False])
@expect_mark("keep-alive overtook a long request")
def test_a_field_that_a_paused_request_may_renew_does_not_vanish_meanwhile(renews):
    cluster = Cluster()
    cluster.hold_lock()
    expire_field(cluster, 50)
    renewal = b"redis.call('hpersist', 'h', 'fields', 1, 'f') " * renews
    script = cluster.redis(b"eval", renewal + b"for i = 1, 500 do redis.call('incr', 'n') end", b"0")
    cluster.step(12)
    cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))
    during = cluster.redis(b"hexists", b"h", b"f", writes=False)
    keep_alive_during(cluster, script)
    assert cluster.finish(during)[1] == call(cluster, b"hexists", b"h", b"f", writes=False) == b":%d\r\n" % renews
