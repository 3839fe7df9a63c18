"""A long request pauses, and costs the other requests only latency."""

import orjson
import pytest

from fastkv._core.codes import Consistency, Kind, LeaseOp, Opcode, Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.model.raft_log_types import Segment
from fastkv.node.clocks import cluster_time
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.long_work import LARGE_ENTRY_BYTES, PATIENCE_MS, PEER_STALL_MS, SLOWEST_BYTES_PER_MS
from fastkv.raft import Message
from fastkv.raft.messages import APPEND, BUSY, HEARTBEAT
from fastkv.wire.transactions import TTL_FLAG
from tests.marks import expect_mark
from tests.node.conftest import Bench
from tests.node.requests.leader import LONG_READ, LONG_WRITE, TTL_MS, Cluster, status_of

THREE = ("node-1", "node-2", "node-3")


def test_a_leader_sends_heartbeats_and_serves_reads_during_a_long_write():
    cluster = Cluster(THREE)
    script = cluster.start_long_write()
    cluster.wire.sent.clear()
    cluster.step(20)
    assert sum(message.kind == HEARTBEAT for message in cluster.wire.messages()) >= 6
    assert all(orjson.loads(frame[3])["long_work"] for _, frame in cluster.wire.take(Opcode.PEER_STATUS))
    assert cluster.finish(cluster.get(b"n", Consistency.STALE_READ))[0] == Status.KEY_NOT_FOUND
    assert not script
    assert cluster.finish(script) == (Status.OK, b"$-1\r\n")


def test_a_stale_read_that_has_waited_for_a_long_entry_reports_its_index():
    cluster = Cluster()
    cluster.fill(4000)
    cluster.start_long_deletion()
    index = cluster.machine.applied_index + 1
    status, payload = cluster.finish(cluster.get(b"a999", Consistency.STALE_READ))
    assert (status, int.from_bytes(payload[:8], "little")) == (Status.KEY_NOT_FOUND, index)


def test_other_writes_wait_for_a_long_write_and_do_not_time_out():
    cluster = Cluster()
    script, began = cluster.start_long_write(), cluster.node.parts.ticks.now
    native, other = cluster.put(b"seen"), cluster.redis(b"incr", b"n")
    read = cluster.redis(b"eval_ro", b"return redis.call('get', 'n')", b"0", writes=False)
    assert cluster.finish(read)[1] == b"$-1\r\n"
    assert cluster.finish(script) == (Status.OK, b"$-1\r\n")
    assert cluster.node.parts.ticks.now - began > cluster.node.parts.parameters.request_timeout_ticks
    assert (cluster.finish(native)[0], cluster.finish(other)[1]) == (Status.OK, b":2001\r\n")


def test_a_request_that_arrives_during_a_pause_does_not_run_at_an_earlier_time():
    cluster = Cluster()
    first = cluster.redis(b"eval", b"for i = 1, 200 do redis.call('incr', 'n') end", b"0")
    cluster.step(3)
    assert cluster.machine.is_pinned
    sent_ms = cluster.node.time.now_ms
    cluster.finish(cluster.redis(b"set", b"lock", b"owner", b"px", b"10000"))
    assert cluster.finish(first)[0] == Status.OK
    assert int(cluster.finish(cluster.redis(b"pexpiretime", b"lock"))[1][1:]) >= sent_ms + 10_000


@expect_mark("keep-alive overtook a long request")
def test_keep_alives_are_answered_during_a_long_write_and_nothing_expires():
    cluster = Cluster()
    cluster.hold_lock()
    cluster.finish(cluster.put_with(b"seen", TTL_FLAG | 150))
    script, answered = cluster.start_long_write(), 0
    while not script:
        cluster.put(b"waits")
        assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK
        answered += 1
        cluster.step(20)
    assert answered > 4
    assert cluster.finish(script)[1] == b"$1\r\nv\r\n"
    assert [cluster.finish(cluster.get(key))[0] for key in (b"lock", b"seen")] == [Status.OK, Status.KEY_NOT_FOUND]


@pytest.mark.parametrize("kind", ["write", "deletion"])
def test_a_lease_outlives_a_long_request_and_then_expires(kind):
    cluster = Cluster()
    cluster.fill(4000 * (kind == "deletion"))
    cluster.hold_lock()
    request = cluster.start_long_write() if kind == "write" else cluster.start_long_deletion()
    cluster.clock_ns += 2 * TTL_MS * 1_000_000
    assert cluster.finish(request)[0] == Status.OK
    cluster.step(10)
    assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK
    cluster.step((TTL_MS + cluster_time.MAX_GRACE_MS) // 5 + 10)
    assert cluster.finish(cluster.get(b"lock"))[0] == Status.KEY_NOT_FOUND


def test_a_lease_outlives_the_checkpoint_that_a_long_request_needs():
    cluster = Cluster(memtable_bytes=50_000)
    cluster.fill(4000)
    cluster.step(20)
    cluster.hold_lock()
    cluster.machine.checkpointer.request()      # it occupies the store, so the deletion stays in the memtable
    cluster.step(stores=False)
    cluster.start_long_deletion(stores=False)
    while cluster.machine.is_applying:
        cluster.step(stores=False)
    cluster.step((TTL_MS + cluster_time.MAX_GRACE_MS) // 5 + 10, stores=False)
    assert cluster.machine.checkpointer.is_behind
    cluster.step(10)
    assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK


@pytest.mark.integration
def test_a_lease_outlives_a_follower_s_long_work_but_not_for_ever():
    cluster = Cluster(THREE)
    cluster.hold_lock()
    cluster.step((TTL_MS + cluster_time.MAX_GRACE_MS) // 5 + 10, long_work=True)
    assert cluster.machine.table.leases.count == 1
    cluster.step(cluster_time.MAX_GRACE_PERIOD_MS // 5, long_work=True)
    assert cluster.machine.table.leases.count == 0


@pytest.mark.parametrize("first", ["run_iteration", "tick"])
def test_a_lease_outlives_a_stall_and_then_expires(first):
    cluster = Cluster()
    cluster.hold_lock()
    cluster.clock_ns += 2 * TTL_MS * 1_000_000
    getattr(cluster.node, first)()
    cluster.step(5)
    assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK
    cluster.step(200)
    assert cluster.finish(cluster.get(b"lock"))[0] == Status.KEY_NOT_FOUND


def test_a_lease_outlives_a_stall_in_the_middle_of_an_iteration():
    cluster = Cluster()
    cluster.hold_lock()

    def stall():
        cluster.clock_ns += 2 * TTL_MS * 1_000_000
        del cluster.wire.flush

    cluster.wire.flush = stall
    cluster.node.run_iteration()
    cluster.step(5)
    assert cluster.finish(cluster.lease(LeaseOp.KEEP_ALIVE))[0] == Status.OK


@pytest.mark.parametrize("is_busy", [True, False])
def test_a_lease_outlives_a_follower_s_stall_unless_the_follower_is_stuck_or_dead(is_busy):
    cluster = Cluster(THREE)
    del cluster.limits["node-3"]

    def leases_after(duration_ms):
        for _ in range(duration_ms // 5):
            cluster.step()
            if is_busy:
                cluster.receive(Message(BUSY, "node-3", "node-1", 0))
        return cluster.machine.table.leases.count

    leases_after(PEER_STALL_MS)
    cluster.hold_lock()
    assert leases_after(3 * TTL_MS) == is_busy
    assert leases_after(PATIENCE_MS + cluster_time.MAX_GRACE_MS) == 0


def test_long_requests_in_a_row_do_not_keep_an_abandoned_lease():
    cluster = Cluster()
    cluster.hold_lock()
    began_ms = cluster.node.time.now_ms
    while cluster.machine.table.leases.count:
        assert cluster.node.time.now_ms - began_ms < 2 * cluster_time.MAX_GRACE_PERIOD_MS
        script = cluster.redis(b"eval", LONG_WRITE.replace(b"2000", b"100"), b"0")
        while not script:
            cluster.clock_ns += 500_000_000 * cluster.machine.is_pinned
            cluster.step()


def test_reads_wait_for_a_long_deletion():
    cluster = Cluster()
    cluster.fill(4000)
    deletion, stale = cluster.start_long_deletion(), []
    batch = CommandBatch()
    batch.add(cluster.sink, cluster.sink.expect(lambda *answer: stale.append(answer)), [[b"dbsize"]])
    cluster.node.commands.ingress.serve_stale(batch)
    reads = [cluster.get(b"a999", level) for level in Consistency]
    assert cluster.finish(deletion) == (Status.OK, (4000).to_bytes(8, "little"))
    assert [cluster.finish(read)[0] for read in reads] == [Status.KEY_NOT_FOUND] * 3
    assert cluster.finish(stale)[1] == b":0\r\n"


def test_a_long_read_sees_one_state_while_writes_continue():
    cluster = Cluster()

    def set_all(value):
        for first in (0, 150):
            pairs = [part for field in range(first, first + 150) for part in (b"%d" % field, value)]
            cluster.finish(cluster.redis(b"hset", b"h", *pairs))

    set_all(b"1")
    read = cluster.redis(b"eval_ro", LONG_READ, b"0", writes=False)
    cluster.step(5)
    set_all(b"2")
    cluster.finish(cluster.redis(b"del", b"h"))
    assert cluster.finish(cluster.redis(b"exists", b"h", writes=False))[1] == b":0\r\n"
    assert not read
    assert cluster.finish(read)[1] == b":2000\r\n"


def test_a_deposed_leader_drops_its_paused_request():
    cluster = Cluster(THREE)
    cluster.start_long_write()
    last_index = cluster.node.raft.log.last_index
    cluster.follow(term=2)
    cluster.ticks(5)
    assert not cluster.machine.is_pinned
    assert cluster.node.raft.log.last_index == last_index


def test_permissions_change_only_after_a_long_write():
    cluster = Cluster()
    script, answers = cluster.start_long_write(), []
    request = {"do": "rules", "change": "add_role", "name": "reader"}
    cluster.node.admin(request, lambda status, fields: answers.append(bool(script)))
    cluster.step(5)
    assert not answers
    cluster.finish(script)
    cluster.step(5)
    assert answers


@pytest.mark.parametrize("has_long_work", [True, False])
def test_a_follower_waits_for_its_leader_s_long_request(three, has_long_work):
    three.follow()
    answers = three.put(b"k")
    for _ in range(2 * three.node.parts.parameters.request_timeout_ticks):
        handle_frame(three.node, "node-2", Opcode.PEER_STATUS, 0, 0, status_of(long_work=has_long_work))
        three.follow()
        three.ticks(1)
    assert [answer[0] for answer in answers] == ([] if has_long_work else [Status.OUTCOME_UNKNOWN])


def test_a_large_batch_is_sent_once_and_waits_for_its_transfer_but_not_for_ever():
    nbytes, answers = LARGE_ENTRY_BYTES, []
    follower = Bench(THREE)
    follower.follow()
    request_id = follower.sink.expect(lambda *answer: answers.append(answer[0]))
    follower.node.commands.ingress.open_writes().add(follower.sink, request_id, [[b"set", b"k", bytes(nbytes)]])

    def wait(duration_ms):
        for _ in range(duration_ms // 5):
            follower.clock_ns += 5_000_000
            follower.receive(Message(HEARTBEAT, "node-2", "node-1", 1))
            follower.ticks(1)

    wait(nbytes // SLOWEST_BYTES_PER_MS)
    assert (len(follower.wire.take(Opcode.EXECUTE)), answers) == (1, [])
    assert orjson.loads(follower.wire.take(Opcode.PEER_STATUS)[-1][1][3])["long_work"]
    wait(2 * PATIENCE_MS)
    assert answers == [Status.OUTCOME_UNKNOWN]


def test_a_follower_announces_a_large_entry_before_it_applies_it(three):
    three.follow()
    entry, announced = BatchBuilder(), []
    entry.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"k", bytes(LARGE_ENTRY_BYTES)))

    def flush():
        for to, frame in three.wire.take(Opcode.PEER_STATUS):
            announced.append((to, orjson.loads(frame[3])["long_work"], three.node.applied_index))

    three.node.parts.sender.flush = flush
    three.receive(Message(APPEND, "node-2", "node-1", 1, commit=1, segments=[Segment(1, 1, entry.take())]))
    assert three.node.applied_index == 1
    assert ("node-2", True, 0) in announced


def test_the_cluster_uses_the_lowest_limits_and_keeps_those_of_a_member_that_is_down():
    cluster = Cluster(THREE)
    raft, low = cluster.node.raft, RequestLimits(memory_bytes=1 << 26)
    assert raft.membership.limits == RequestLimits()
    cluster.limits = {"node-2": low, "node-3": RequestLimits(duration_ms=100)}
    cluster.step(5)
    assert raft.membership.limits == low._replace(duration_ms=100)
    cluster.limits = {"node-3": RequestLimits()}
    cluster.step(100)
    assert raft.membership.limits[0] == low.memory_bytes
    cluster.limits["node-2"] = RequestLimits()
    cluster.step(5)
    assert raft.membership.limits == RequestLimits()


def test_a_refusal_names_the_limit_and_is_logged_once(caplog, monkeypatch):
    monkeypatch.setattr("fastkv._core.limits.LOG_INTERVAL_S", 0)
    cluster = Cluster(THREE)
    cluster.fill(1000)
    cluster.limits["node-2"] = RequestLimits(memory_bytes=100_000)
    cluster.step(5)
    for _ in range(3):
        deletion = cluster.ask(Opcode.DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"a", b"b"))
        status, text = cluster.finish(deletion)
        monkeypatch.setattr("fastkv._core.limits.LOG_INTERVAL_S", 3600)
    assert status == Status.TOO_MANY_KEYS
    assert text.startswith(b"request too large: it needs at least 100,")
    assert b"bytes of memory, and the limit is 100,000 (limits.request_memory_bytes); nothing was changed" in text
    assert [record.getMessage().count(text.decode()) for record in caplog.records if "limits" in record.name] == [1]


def test_a_write_that_has_waited_for_the_store_may_then_wait_for_commands():
    cluster = Cluster()
    parts = cluster.node.parts
    parts.backpressure.is_paused = True
    answers = cluster.put(b"k")
    start = parts.ticks.now
    for now in range(start, start + 40):      # longer than it would wait for a leader
        cluster.node.run_iteration()
        parts.writes.tick(now)
    assert not answers
    parts.backpressure.is_paused = False
    parts.sequencer.drain()
    parts.writes.tick(now)
    parts.sequencer.share()
    assert cluster.finish(answers)[0] == Status.OK
