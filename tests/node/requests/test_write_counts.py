"""The metrics for pending and failed writes, which count individual writes."""

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.replies import CallbackSink
from fastkv.node.dispatch import handle_frame
from fastkv.raft import Message
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT
from tests.core.redis.local import reraise
from tests.node.conftest import Bench


def counts(bench: Bench) -> tuple[int, int]:
    status = bench.node.status()
    return status.proposals_pending, status.proposals_failed


def test_writes_are_pending_until_they_are_applied(three: Bench) -> None:
    three.lead()
    assert counts(three) == (0, 0)
    for key in (b"a", b"b", b"c"):
        three.put(key)
    three.node.run_iteration()
    assert counts(three) == (3, 0)
    three.sync()
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=3))
    assert counts(three) == (1, 0), "the no-op of the term, a and b are committed"
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=4))
    assert counts(three) == (0, 0)


def test_redis_commands_are_pending_until_they_are_applied() -> None:
    bench = Bench(("node-1", "node-2", "node-3"))
    bench.lead()
    bench.sync()
    bench.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=bench.node.status().last_index))
    batch, sink = bench.node.commands.ingress.open_writes(), CallbackSink(bench.node.outbox, reraise, None)
    for key in (b"a", b"b"):
        batch.add(sink, sink.expect(lambda *reply: None), [[b"incr", key]])
    bench.node.run_iteration()
    assert counts(bench) == (2, 0)


def test_writes_stay_pending_after_a_loss_of_leadership_until_they_time_out(three: Bench) -> None:
    three.lead()
    for key in (b"a", b"b"):
        three.put(key)
    three.node.run_iteration()
    three.receive(Message(HEARTBEAT, "node-3", "node-1", 2))
    assert counts(three) == (2, 0)
    three.ticks(101)
    assert counts(three) == (0, 2)


def test_writes_that_wait_for_a_leader_are_pending_and_fail_without_one(three: Bench) -> None:
    three.put(b"a")
    three.node.run_iteration()
    assert counts(three) == (1, 0)
    three.ticks(31)
    assert counts(three) == (0, 1)


def test_forwarded_writes_stay_pending_without_the_link(three: Bench) -> None:
    three.follow()
    three.put(b"a")
    three.put(b"b")
    three.node.run_iteration()
    assert counts(three) == (2, 0)
    three.node.peers.lost("node-2")
    assert counts(three) == (2, 0)


def test_timed_out_writes_count_as_failed(three: Bench) -> None:
    three.follow()
    three.put(b"a")
    three.node.run_iteration()
    for _ in range(101):
        three.follow()
        three.ticks(1)
    assert counts(three) == (0, 1)


def test_writes_that_the_leader_rejects_count_as_failed(three: Bench) -> None:
    three.follow()
    three.put(b"a")
    three.node.run_iteration()
    ((_, (_, _, forward_id, _)),) = three.wire.take(Opcode.FORWARD)
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.NO_SPACE, forward_id, b"")
    assert counts(three) == (0, 1)


def test_writes_rejected_for_overload_count_as_failed() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), max_uncommitted_bytes=300)
    bench.lead()
    bench.put(b"a", b"x" * 90)
    bench.node.run_iteration()
    for number in range(4):
        bench.put(b"b%d" % number, b"x" * 90)
    bench.node.run_iteration()
    assert counts(bench) == (1, 4)
