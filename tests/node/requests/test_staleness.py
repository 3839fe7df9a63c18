"""The age of a stale read counts from the last moment at which the applied state is known to have been current."""

from fastkv._core.codes import Consistency
from fastkv.node.requests.staleness import UNKNOWN_AGE_MS
from fastkv.raft import Message
from fastkv.raft.messages import HEARTBEAT, HEARTBEAT_REPLY
from fastkv.wire.client import decode_stale_prefix
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import append, receive_status
from tests.node.requests.leader import Cluster
from tests.node.single import age_ms

MS = 1_000_000
THREE = ("node-1", "node-2", "node-3")


def pass_time(bench: Bench, ms: int) -> None:
    for _ in range(ms // 5):
        bench.clock_ns += 5 * MS
        bench.node.run_iteration()


def heartbeat(bench: Bench, commit: int, current_ns: int = 0, term: int = 1) -> None:
    bench.receive(Message(HEARTBEAT, "node-2", "node-1", term, commit=commit, hint_index=current_ns or bench.clock_ns))


def test_a_follower_that_catches_up_is_as_old_as_the_last_commit_index_that_it_has_reached(three: Bench) -> None:
    append(three, put(b"a", b"1"), commit=1)
    heartbeat(three, 1)
    for commit in (2, 3, 4):
        pass_time(three, 100)
        heartbeat(three, commit)
    ages = [age_ms(three)]
    for _ in range(3):
        append(three, put(b"a", b"2"), commit=4)
        ages.append(age_ms(three))
    assert ages == [300, 200, 100, 0]


def test_a_long_backlog_is_never_understated(three: Bench) -> None:
    three.follow()
    for commit in range(1, 301):
        pass_time(three, 5)
        heartbeat(three, commit)
    for commit in range(1, 301):
        append(three, put(b"a", b"1"), commit=commit)
        assert age_ms(three) >= 5 * (300 - commit)
    assert age_ms(three) == 0


def test_entries_that_have_waited_in_a_socket_do_not_reduce_the_age(three: Bench) -> None:
    three.follow()
    pass_time(three, 100)
    append(three, put(b"a", b"1"), commit=1)
    assert age_ms(three) == 100


def test_a_heartbeat_counts_from_the_time_that_it_carries(three: Bench) -> None:
    pass_time(three, 100)
    heartbeat(three, 0, current_ns=1)
    assert age_ms(three) == UNKNOWN_AGE_MS
    heartbeat(three, 0, current_ns=20 * MS)
    assert age_ms(three) == 80
    heartbeat(three, 0, current_ns=500 * MS)        # a time from before this machine's reboot
    assert age_ms(three) == 80


def next_heartbeat(bench: Bench) -> Message:
    bench.wire.sent.clear()
    bench.ticks(5)
    return next(each for each in bench.wire.messages() if each.kind == HEARTBEAT and each.to == "node-2")


def test_a_leader_vouches_only_for_the_time_until_which_it_had_a_majority() -> None:
    bench = Bench(THREE, leader_lease_ns=80 * MS)
    bench.lead()
    receive_status(bench, "node-2", time=[1, 1], clocks=["run", 7000 * MS, 1, {}])
    first = next_heartbeat(bench)
    assert first.hint_index == 1
    bench.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=first.context, hint_index=80 * MS))
    pass_time(bench, 50)
    assert 7049 * MS < next_heartbeat(bench).hint_index <= 7050 * MS
    pass_time(bench, 50)        # the lease has expired
    assert next_heartbeat(bench).hint_index == 7000 * MS


def test_a_new_leader_is_not_current_until_it_knows_the_commit_index() -> None:
    bench = Bench(THREE, leader_lease_ns=80 * MS)
    bench.lead(acknowledged=False)
    context = next_heartbeat(bench).context
    bench.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=context, hint_index=80 * MS))
    assert age_ms(bench) == UNKNOWN_AGE_MS


def test_a_leader_ages_while_it_applies_a_long_request() -> None:
    cluster = Cluster()
    cluster.fill(4000)
    cluster.start_long_deletion()
    began_ns = cluster.clock_ns
    answers = cluster.get(b"a999", Consistency.STALE_READ)
    _, reported_ms = decode_stale_prefix(cluster.finish(answers)[1])
    assert reported_ms >= (cluster.clock_ns - began_ns) // MS > 10
    cluster.step()
    assert age_ms(cluster) == 0


def test_a_standby_does_not_know_how_far_it_is_behind_its_source(three: Bench) -> None:
    three.node.time.is_standby = True
    three.follow()
    assert age_ms(three) == UNKNOWN_AGE_MS
