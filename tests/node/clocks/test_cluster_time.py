"""The cluster's time: whatever the clocks do, no deadline is restarted, dropped or reached early."""

import random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import EntryBatch
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.model.capabilities import capabilities_of
from fastkv.model.raft_log_types import Segment
from fastkv.node.clocks.cluster_time import CATCH_UP_LIMIT_MS, LAG_MARGIN_MS, TOLERATED_LAG_MS, ClusterTime
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import ClockReading, MemoryLagRecord
from fastkv.raft import FOLLOWER, LEADER, Raft
from fastkv.wire.transactions import TTL_FLAG
from tests.kv.machine import segment
from tests.sim.memory_store import MemoryStore, StoredState

pytestmark = pytest.mark.interpreted

MS, HOUR_MS = 1_000_000, 3_600_000
BEGIN_MS = 1_000 * HOUR_MS
DRIFT = 0.1
ROUNDED_MS = 1
"""The time is in whole milliseconds."""

Status = tuple[tuple[int, int], ClockReading]


class Peer:
    """One node's part in the time. Its clock runs at `rate`; its wall clock is `ahead_ms` of the right one."""

    def __init__(self, group: Group, node_id: str) -> None:
        self.group, self.node_id = group, node_id
        self.rate, self.ahead_ms = 1.0, 0
        self.stored = StoredState()
        self.lag_record = MemoryLagRecord()
        self.start()

    def start(self) -> None:
        """Begin anew, with nothing but the log."""
        self.machine = StateMachine(MemoryStore(self.stored), CheckpointPolicy(), view_ttl_ticks=100)
        self.raft = SimpleNamespace(
            node_id=self.node_id, role=FOLLOWER, term=0, leader="", applied_index=0, propose=self.group.propose,
            log=self.group, membership=SimpleNamespace(voters=tuple(self.group.names)),
            peers=[name for name in self.group.names if name != self.node_id],
        )  # fmt: skip
        self.told: dict[str, tuple[int, int]] = {}
        self.time = ClusterTime(
            cast("Raft", self.raft), self.machine, cast("Gossip", self), self.clock, self.wall_ms, self.lag_record,
            drift=self.group.drift, before_expiry=lambda: None,
        )  # fmt: skip

    def clock(self) -> int:
        return int(self.group.now_ms * self.rate * MS)

    def wall_ms(self) -> int:
        return BEGIN_MS + int(self.group.now_ms) + self.ahead_ms

    def status_of(self, node_id: str, now: int) -> Any:
        """As gossip answers."""
        return SimpleNamespace(time=self.told[node_id]) if node_id in self.told else None

    def broadcast_soon(self) -> None:
        """As gossip does it: the others hear this node's status now."""
        for peer in self.group.peers:
            if peer is not self and self.group.linked:
                peer.take(self.node_id, self.status())

    def receive(self, other: Peer) -> None:
        """Another one's status arrives."""
        self.take(other.node_id, other.status())

    def status(self) -> Status:
        return self.time.time_and_term(), self.time.read_clocks()

    def take(self, node_id: str, status: Status) -> None:
        self.told[node_id] = status[0]
        self.time.handle_status(node_id, *status)

    def catch_up(self, entries: int = 1 << 30) -> None:
        """Apply what is committed."""
        for run in self.group.segments[self.raft.applied_index :][:entries]:
            self.machine.apply(run, run.first_index, run.last_index, None)
            self.raft.applied_index = run.last_index
            self.time.applied(run.term)

    @property
    def keys(self) -> int:
        return self.machine.key_count


class Group:
    """Some nodes with one log. `now_ms` is the true time since the beginning."""

    def __init__(self, count: int = 3, drift: float = DRIFT) -> None:
        self.drift = drift
        self.now_ms = 0.0
        self.names = [f"node-{number}" for number in range(1, count + 1)]
        self.segments: list[Segment] = []
        self.term = 0
        self.linked = False
        """Whether a status that is sent arrives at once; else the test brings it."""
        self.peers = [Peer(self, name) for name in self.names]

    @property
    def last_index(self) -> int:
        return len(self.segments)

    def propose(self, batch: EntryBatch) -> tuple[int, int]:
        assert batch.count == 1
        self.segments.append(Segment(len(self.segments) + 1, self.term, batch))
        return len(self.segments), self.term

    def write(self, kind: int, body: bytes) -> None:
        self.propose(segment(1, (kind, body)).batch)

    def elect(self, leader: Peer) -> None:
        self.term += 1
        for peer in self.peers:
            peer.raft.role, peer.raft.term, peer.raft.leader = FOLLOWER, self.term, leader.node_id
        leader.raft.role = LEADER
        self.write(Kind.NOOP, b"")

    def begin(self) -> tuple[Peer, ...]:
        """All are there, the first one leads, and everybody knows the time."""
        self.elect(self.peers[0])
        for peer in self.peers:
            peer.catch_up()
            self.peers[0].receive(peer)
        self.peers[0].time.tick(1)
        assert self.peers[0].time.can_propose
        self.spread(self.peers[0])
        return tuple(self.peers)

    def spread(self, leader: Peer) -> None:
        """Everybody hears the leader, and has applied the log."""
        for peer in self.peers:
            peer.catch_up()
            if peer is not leader:
                peer.receive(leader)

    def put(self, leader: Peer, key: bytes, ttl_ms: int) -> None:
        leader.time.propose_time()
        self.write(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, b"", lease=TTL_FLAG | ttl_ms))
        leader.catch_up()

    def gone_at(self, leader: Peer, step_ms: float = 1) -> float:
        """When this leader has ended all keys."""
        while leader.keys:
            self.now_ms += step_ms
            leader.time.tick(1)
            leader.time.expire_due()
            leader.catch_up()
        return self.now_ms


def test_a_new_leader_neither_restarts_nor_drops_a_deadline() -> None:
    group = Group()
    first, second, _ = group.begin()
    group.put(first, b"k", 10_000)
    group.now_ms = 4_000
    group.spread(first)
    group.now_ms = 6_000            # nobody leads for two seconds
    group.elect(second)
    assert not second.time.can_propose, "it does not know yet what the one before has written"
    second.catch_up()
    assert second.time.can_propose
    assert 10_000 <= group.gone_at(second) <= 10_000 + 2_000 * DRIFT + 2


def test_a_leader_s_own_clock_counts_in_full_however_long_it_leads() -> None:
    group = Group()
    first, second, _ = group.begin()
    group.put(first, b"k", HOUR_MS)
    for _ in range(3000):
        group.now_ms += 1_000
        first.time.tick(1)
    group.elect(second)             # and it counts when it leads no more, too
    assert first.time.now_ms >= BEGIN_MS + 3_000_000 - 1
    group.elect(first)
    first.catch_up()
    assert HOUR_MS <= group.gone_at(first, 100) <= HOUR_MS + 300


def test_a_fast_clock_does_not_run_ahead_of_the_leader_over_months() -> None:
    """A key of ten seconds does not end at once because the next leader's clock has gained a minute."""
    group = Group()
    first, second, _ = group.begin()
    second.rate = 1 + DRIFT / 2
    for _ in range(1000):
        group.now_ms += 500
        group.spread(first)
        assert second.time.now_ms <= first.time.now_ms
    put_at = group.now_ms
    group.put(first, b"k", 10_000)
    group.elect(second)
    second.catch_up()
    assert group.gone_at(second) - put_at >= 10_000 / second.rate - ROUNDED_MS


def test_a_delayed_status_does_not_set_a_node_back() -> None:
    group = Group()
    first, second, _ = group.begin()
    for _ in range(3):
        told = first.status()
        group.now_ms += 15
        second.take("node-1", told)
    assert first.time.now_ms - second.time.now_ms <= 3 * 15 * DRIFT + 2 * ROUNDED_MS


def test_a_clock_beyond_the_drift_limit_gains_at_most_one_status_delay() -> None:
    group = Group()
    first, second, _ = group.begin()
    second.rate = 1 + 3 * DRIFT
    for _ in range(1000):
        group.now_ms += 10
        first.receive(second)
        group.spread(first)
        assert second.time.now_ms <= first.time.now_ms + 2 * ROUNDED_MS


def test_a_former_leader_adopts_the_time_of_its_successor() -> None:
    """What the second one has heard was on its way for a second. The first one would end the key that much early."""
    group = Group()
    first, second, _ = group.begin()
    late = first.status()
    group.now_ms = 1_000
    second.take(first.node_id, late)
    group.elect(second)
    second.catch_up()
    group.put(second, b"k", 5_000)
    group.elect(first)              # it has heard nothing from the second one but the log
    first.catch_up()
    assert group.gone_at(first) >= 6_000 - ROUNDED_MS


def test_a_new_leader_does_not_take_its_own_term_s_time_from_a_status() -> None:
    """A member that has installed a snapshot of this term reports it, while the leader still applies earlier terms."""
    group = Group()
    _, second, third = group.begin()
    group.elect(second)
    (time_ms, _), clocks = third.status()
    second.take(third.node_id, ((time_ms, second.raft.term), clocks))
    assert not second.time.can_propose
    second.time.check_invariants()
    second.catch_up()
    assert second.time.can_propose


def test_an_entry_that_waited_through_an_outage_does_not_turn_the_time_back() -> None:
    group = Group()
    first, second, _ = group.begin()
    group.linked = True
    group.elect(second)
    second.catch_up()
    second.time.propose_time()        # the others have it, and for a minute nobody can commit it
    group.now_ms = 60_000
    group.elect(first)
    first.catch_up()
    assert first.time.now_ms >= BEGIN_MS + 60_000 * (1 - DRIFT) - ROUNDED_MS


def test_a_restarted_node_learns_the_time_from_another() -> None:
    group = Group()
    first, second, third = group.begin()
    group.put(first, b"k", 10_000)
    third.catch_up()
    third.ahead_ms = HOUR_MS
    third.start()
    third.catch_up()
    assert third.time.time_and_term()[1] == 0, "a guess"
    group.now_ms = 5_000
    third.receive(second)
    assert 0 <= BEGIN_MS + 5_000 - third.time.now_ms <= 5_000 * DRIFT + 1
    group.elect(third)
    third.catch_up()
    assert 10_000 <= group.gone_at(third) <= 10_600


def test_a_leader_that_learns_the_time_after_its_first_entry_can_write_it() -> None:
    group = Group()
    first, _, third = group.begin()
    third.start()
    group.elect(third)
    third.catch_up()
    third.time.tick(1)
    assert not third.time.can_propose
    third.receive(first)
    assert not third.time.can_propose, "that is the time of an earlier leader"
    third.time.tick(2)
    assert third.time.can_propose


@pytest.mark.parametrize("ahead_ms", [(0, 0, 0), (HOUR_MS, 0, 0), (0, HOUR_MS, 0), (0, -HOUR_MS, 0)])
def test_after_a_full_outage_the_median_wall_clock_counts(ahead_ms: tuple[int, ...]) -> None:
    group = Group()
    first, *_ = group.begin()
    group.put(first, b"k", 60_000)
    group.now_ms = 30_000
    for peer, ahead in zip(group.peers, ahead_ms, strict=True):
        peer.ahead_ms = ahead
        peer.start()
    group.elect(first)
    first.catch_up()
    first.time.tick(1)
    assert not first.time.can_propose, "it has heard from nobody"
    for peer in group.peers[1:]:
        peer.catch_up()
        first.receive(peer)
    first.time.tick(2)
    assert 60_000 <= group.gone_at(first, 10) <= 60_020 + LAG_MARGIN_MS


def lag_ms(peer: Peer) -> float:
    return BEGIN_MS + peer.group.now_ms - peer.time.now_ms


def restart_all(group: Group, leader: Peer) -> None:
    """Restart every node. The followers report their guesses before they have applied anything."""
    for peer in group.peers:
        peer.start()
    group.elect(leader)
    leader.catch_up()
    for peer in group.peers:
        if peer is not leader:
            leader.receive(peer)
    leader.time.tick(1)
    assert leader.time.can_propose


def lagging_group(by_ms: int) -> tuple[Group, Peer]:
    """Elect a restarted node whose only status was old, so that its age could not be measured."""
    group = Group(drift=0.001)
    first, second, _ = group.begin()
    old = first.status()
    group.now_ms += by_ms
    second.start()
    second.take(first.node_id, old)
    group.elect(second)
    group.spread(second)
    assert lag_ms(second) >= by_ms
    return group, second


def run_for(group: Group, leader: Peer, duration_ms: int) -> None:
    for _ in range(duration_ms // 50):
        group.now_ms += 50
        for peer in group.peers:
            if peer is not leader:
                leader.receive(peer)
        leader.time.tick(1)
        leader.time.expire_due()
        group.spread(leader)


@pytest.mark.parametrize("new_term", [False, True])
def test_a_status_that_waited_for_a_paused_follower_causes_no_lag(new_term: bool) -> None:
    group = Group(drift=0.001)
    first, second, _ = group.begin()
    if new_term:
        group.elect(first)
        first.catch_up()
    waiting = first.status()
    group.now_ms += 3_000
    second.take(first.node_id, waiting)
    group.elect(second)
    second.catch_up()
    assert 0 <= lag_ms(second) <= 3 + ROUNDED_MS


def test_an_old_status_of_an_older_release_causes_no_lag() -> None:
    group = Group(drift=0.001)
    first, second, _ = group.begin()
    waiting = first.time.time_and_term()
    group.now_ms += 3_000
    second.time.handle_status(first.node_id, waiting)
    assert 0 <= lag_ms(second) <= 3 + ROUNDED_MS


def test_the_next_leader_uses_the_best_time_that_any_node_has() -> None:
    group = Group(drift=0.001)
    first, second, third = group.begin()
    old = first.status()
    group.now_ms += 3_000
    second.start()
    second.take(first.node_id, old)
    group.elect(second)
    second.receive(third)
    second.catch_up()
    assert 0 <= lag_ms(second) <= 3 + ROUNDED_MS


def test_a_restarted_node_ignores_a_time_from_before_the_last_one_in_its_log() -> None:
    group = Group(drift=0.001)
    first, second, third = group.begin()
    old = first.status()
    group.now_ms = 3_000
    second.start()
    second.take(first.node_id, old)
    group.elect(second)
    second.catch_up()
    group.put(second, b"k", 5_000)
    third.start()
    third.catch_up()
    third.receive(first)               # which is cut off, and three seconds ahead
    assert not third.time.known


def test_a_restart_of_all_nodes_preserves_the_lag() -> None:
    group, leader = lagging_group(3_000)
    put_at = group.now_ms
    group.put(leader, b"k", 10_000)
    group.now_ms += 1_000
    restart_all(group, leader)
    assert 10_000 <= group.gone_at(leader, 10) - put_at <= 10_020 + 2 * LAG_MARGIN_MS


def test_a_restart_of_all_nodes_without_deadlines_removes_the_lag() -> None:
    group, leader = lagging_group(3_000)
    restart_all(group, leader)
    assert lag_ms(leader) == 0


def test_the_time_catches_up_as_soon_as_no_deadline_is_pending() -> None:
    group, leader = lagging_group(3_000)
    group.put(leader, b"k", 10_000)
    run_for(group, leader, 9_950)
    assert leader.keys == 1
    assert lag_ms(leader) >= 3_000
    run_for(group, leader, 200)
    assert leader.keys == 0
    assert all(0 <= lag_ms(peer) <= TOLERATED_LAG_MS for peer in group.peers)
    assert all((peer.lag_record.lag_ms or 0) <= 2 * LAG_MARGIN_MS for peer in group.peers)


def test_the_time_does_not_catch_up_while_a_ttl_waits_to_be_applied() -> None:
    group, leader = lagging_group(3_000)
    for peer in group.peers[::2]:
        leader.receive(peer)
    leader.time.propose_time()
    group.write(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"k", b"", lease=TTL_FLAG | 10_000))
    leader.catch_up(1)
    group.now_ms += 1_000
    leader.time.tick(1)
    assert lag_ms(leader) >= 3_000


def test_the_time_does_not_catch_up_while_a_request_that_may_set_a_ttl_has_paused() -> None:
    group, leader = lagging_group(3_000)
    leader.machine.is_pinned = True
    run_for(group, leader, 1_000)
    assert lag_ms(leader) >= 3_000
    leader.machine.is_pinned = False
    run_for(group, leader, 4_000)
    assert lag_ms(leader) <= TOLERATED_LAG_MS


@pytest.mark.parametrize(("wrong", "most_ms"), [(1, ROUNDED_MS), (3, 1_000 + CATCH_UP_LIMIT_MS)])
def test_wall_clocks_that_are_ahead_for_a_second_move_the_time_little(wrong: int, most_ms: int) -> None:
    group = Group(drift=0.001)
    leader = group.begin()[0]
    run_for(group, leader, 20_000)
    for peer in group.peers[:wrong]:
        peer.ahead_ms = HOUR_MS
    run_for(group, leader, 1_000)
    assert -lag_ms(leader) <= most_ms


def test_a_guess_by_a_wrong_wall_clock_expires_nothing() -> None:
    group = Group()
    first, second, _ = group.begin()
    group.put(first, b"k", 10_000)
    second.ahead_ms = HOUR_MS
    second.start()
    second.catch_up()
    assert second.time.expiry_ms < BEGIN_MS + 10_000 < second.time.now_ms


def test_a_minority_of_wrong_clocks_expires_nothing_early_in_any_order() -> None:
    for count, wrong in (2, 1), (3, 1), (4, 1), (5, 2), (7, 3):
        group = Group(count)
        first = group.peers[0]
        for peer in group.peers[:wrong]:
            peer.ahead_ms = HOUR_MS
        group.elect(first)
        first.catch_up()
        for heard, peer in enumerate(group.peers[1:], 2):
            assert not first.time.can_propose
            first.receive(peer)
            first.time.tick(heard)
            if first.time.can_propose:
                break
        assert heard == count // 2 + 1, "a majority"
        assert first.time.now_ms == BEGIN_MS


def test_a_time_entry_truncated_by_another_leader_is_not_awaited() -> None:
    group = Group()
    first, second, _ = group.begin()
    group.put(first, b"k", 1_000)
    group.spread(first)
    kept = len(group.segments)
    group.now_ms = 1_001
    for _ in range(5):
        first.time.propose_time()     # nobody else gets these
    first.time.tick(2)
    del group.segments[kept:]
    group.elect(second)
    group.elect(first)
    first.catch_up()
    assert group.gone_at(first) <= 1_010


@pytest.mark.parametrize("seed", range(30))
def test_no_key_expires_early_and_the_time_never_runs_backwards(seed: int) -> None:
    """Leaders change, statuses are late or lost, nodes lag and restart, and their clocks differ as much as they may."""
    rng = random.Random(seed)
    group = Group()
    for peer in group.peers:
        peer.rate = 1 + rng.random() * DRIFT / 2        # slower than the fastest by less than DRIFT
    leader = group.begin()[0]
    in_flight: list[tuple[Peer, str, Status]] = []
    deadlines: dict[bytes, float] = {}
    for number in range(600):
        group.now_ms += rng.choice([0, 1, 10, 10, 300])
        what = rng.random()
        peer = rng.choice(group.peers)
        if what < 0.05:
            leader = peer
            group.elect(peer)
        elif what < 0.08 and peer is not leader:
            peer.start()            # the others know the time: at most one is down
            peer.catch_up()
            peer.receive(next(p for p in (leader, *group.peers) if p.time.time_and_term()[1]))
        elif what < 0.4:
            in_flight += [(other, peer.node_id, peer.status()) for other in group.peers if other is not peer]
        elif what < 0.7 and in_flight:
            to, sender, told = in_flight.pop(rng.randrange(len(in_flight)))
            to.take(sender, told)
        elif what < 0.8:
            peer.catch_up(rng.randint(1, 5))
        leader.catch_up(rng.choice([1, 1 << 30]))
        leader.time.tick(number)
        before = leader.machine.table.leases.time_ms
        if leader.time.can_propose:
            leader.time.expire_due()
            if rng.random() < 0.2:
                key, ttl_ms = b"%d" % number, rng.choice([50, 500, 5_000])
                deadlines[key] = group.now_ms + ttl_ms / (1 + DRIFT / 2)
                group.put(leader, key, ttl_ms)
        leader.catch_up()
        assert leader.machine.table.leases.time_ms >= before
        for key in [key for key in deadlines if leader.machine.table.get(key) is None]:
            assert group.now_ms >= deadlines.pop(key) - 2 * ROUNDED_MS
    assert leader.machine.revision > 20


@pytest.mark.parametrize("ahead_ms", [9 * HOUR_MS, 10_000 * HOUR_MS])
def test_long_work_during_a_wrong_estimate_does_not_keep_leases_alive(ahead_ms: int) -> None:
    group = Group()
    first = group.peers[0]
    first.ahead_ms = ahead_ms
    first.machine.capabilities = capabilities_of(11)
    first.time.extend_grace(500)
    group.begin()
    group.now_ms += 501
    first.time.propose_time()
    assert len(group.segments[-1].batch.entries()[0].body) == 8, "the entry has no grace period"
