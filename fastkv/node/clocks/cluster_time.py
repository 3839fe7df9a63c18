"""Cluster time: the clock against which every node evaluates deadlines.

It counts milliseconds since 1970 and is replicated through the log. The leader proposes a time entry before commands
that depend on the time, and whenever something expires. In between, it advances the time with a monotonic clock, so a
jump of the wall clock expires nothing early. Every status carries the time, so a new leader continues from the old
leader's time, and deadlines are neither restarted nor dropped.

No node may run ahead of the leader, or keys would expire early once that node leads. A follower's time is therefore a
lower bound: it advances slightly slower than any clock, and it belongs to one leader's term. A follower adopts the time
of a later term, from a status or from the log, even if that is less than its own. `peer_clocks` corrects a status for
the time that it spent in transit.

Each election therefore loses a little time, and cluster time lags the wall clocks. Deadlines are set in the lagging
time, so removing the lag would shorten them. Hence two rules:

* The leader catches up with the wall clocks only while no deadline is pending (`_catch_up`).
* Each node records the lag on its disk. If all nodes were down, the wall clocks measure the downtime, and the recorded
  lag is preserved (`_init_from_wall_clocks`).

A larger difference from the wall clocks, in either direction, is not removed but logged as an offset (`_correct`).
Cluster time plus that offset is the *Unix time* that clients see.
"""

import logging
import math
import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.marks import mark
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.correction import TOLERATED_ERROR_MS, Correction, becomes_plausible
from fastkv.node.clocks.deadlines import Deadlines
from fastkv.node.clocks.outages import Outages
from fastkv.node.clocks.peer_clocks import PeerClocks
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import ClockReading, LagRecord
from fastkv.raft import LEADER, NotLeader, Overloaded, Raft, Transferring
from fastkv.support.invariants import require

log = logging.getLogger(__name__)

_MS: Final = 1_000_000
LAG_MARGIN_MS = 100
"""Added to the recorded lag, so that the record covers the next few elections and is rarely rewritten.

A node without a record also assumes this lag.
"""
TOLERATED_LAG_MS = 10
"""The leader does not correct a lag smaller than this."""
CATCH_UP_INTERVAL_MS = 100
"""The minimum interval between catch-up steps, because each step broadcasts a status."""
CATCH_UP_LIMIT_MS = 5_000
"""The largest step by which the leader catches up."""
MAX_HIDDEN_STEP_US = 1_000_000
"""`next_unique_us` follows a larger step back, as after an estimate from a wrong wall clock, instead of stalling."""
EXPIRY_BATCH_KEYS = 250
"""The maximum keys that one entry expires while there is an expiry backlog. Each such entry delays writes."""
MAX_GRACE_MS = 1000
"""How long after a long request no lease expires. Its owner may have waited for the reply to a keep-alive."""
MAX_GRACE_PERIOD_MS = 30_000
"""After long requests have followed each other for this long, the abandoned leases expire once."""


class _Report(NamedTuple):
    """A peer's cluster time and wall clock, and the latest local monotonic time at which they can have been sent."""

    time_ms: int
    wall_ms: int
    sent_ns: int
    transit_ms: int
    """How much earlier they can have been sent."""


def _entry_bytes(max_keys: int, grace_ms: int, outage_ms: int) -> int:
    """Return the size of a time entry that ends with its last field in use."""
    if outage_ms:
        return 24
    if grace_ms:
        return 16
    return 12 if max_keys else 8


class ClusterTime:
    """One node's view of cluster time.

    `clock` returns monotonic nanoseconds, and keeps running while the process is paused or the machine is suspended.
    `wall_ms` is the wall clock. The rates of two nodes' clocks differ by at most the fraction `drift`.
    """

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        gossip: Gossip,
        clock: Callable[[], int],
        wall_ms: Callable[[], int],
        lag_record: LagRecord,
        *,
        drift: float,
        before_expiry: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._deadlines = Deadlines(machine.table)
        self._has_deadlines: Callable[[], bool] = machine.table.has_deadlines       # saves lookups by name
        self._gossip = gossip
        self._clock = clock
        self._wall_ms = wall_ms
        self._lag_record = lag_record
        self._drift = drift
        self.peer_clocks = PeerClocks(raft.node_id, clock, wall_ms, drift)
        self._reports: dict[str, _Report] = {}
        self._from_ns = self._at_ns = 0
        self._term = 0
        """The term of the leader from which this time derives; 0 if the time is unknown."""
        self._written_ms = machine.table.leases.time_ms
        self._written_term = machine.applied_term if self._written_ms else 0
        """The term in which the log's time was last set, or a later one. The time of an earlier term may be ahead."""
        self._last_index = self._last_ms = 0
        """The index and time of the last time entry that this node proposed."""
        self._is_refused = False
        """Whether Raft has refused a time entry since the last `tick` or `applied`, after which it may accept one."""
        self._grants_index: int | None = 0
        """No entry after this index sets a deadline. None if not determined since the last time entry."""
        self._caught_up_ns = self._unique_us = 0
        self._grace_from_ms = self._grace_until_ms = self._worked_at_ms = 0
        """On the monotonic clock, because an estimate of cluster time can be years ahead."""
        self._before_expiry = before_expiry
        """Called before each time entry. It may still `extend_grace`."""
        self._outages = Outages()
        self._correction = Correction()
        self.is_standby = False
        """Whether the cluster replays another's log. It then has no time of its own, and proposes no writes."""

    @property
    def now_ms(self) -> int:
        """Cluster time, or an estimate from the wall clock while it is unknown. Never below the log's time."""
        guess = self._count_ns() // _MS if self._term else self._wall_ms() - self.recorded_lag_ms
        return max(guess, self._machine.table.leases.time_ms)

    @property
    def offset_ms(self) -> int:
        """Unix time minus cluster time."""
        return self._machine.table.leases.offset_ms

    @property
    def unix_ms(self) -> int:
        """The cluster's Unix time, against which absolute times are evaluated."""
        return self.now_ms + self.offset_ms

    @property
    def skew_ms(self) -> int:
        """How far this node's wall clock is ahead of the cluster's Unix time; 0 while that is unknown."""
        return self._wall_ms() - self.unix_ms if self._term else 0

    def next_unique_us(self) -> int:
        """Return Unix time in microseconds, and more than the previous call did, unless the time was far ahead."""
        now_us = max(self.now_ms * 1000, self._count_ns() // 1000 if self._term else 0) + self.offset_ms * 1000
        self._unique_us = self._unique_us + 1 if 0 <= self._unique_us - now_us < MAX_HIDDEN_STEP_US else now_us
        return self._unique_us

    @property
    def expiry_ms(self) -> int:
        """The time by which data counts as expired: `now_ms`, except that an estimate expires nothing."""
        leases = self._machine.table.leases
        earliest = None if self._term else self._deadlines.earliest_ms
        return self.now_ms if earliest is None else max(leases.time_ms, min(self.now_ms, earliest - 1))

    @property
    def known(self) -> bool:
        """Whether this node knows cluster time, rather than estimating it."""
        return self._term > 0

    @property
    def can_propose(self) -> bool:
        """Whether this node is the leader, knows the time, and has applied the previous leaders' entries."""
        return self._raft.role == LEADER and self._term == self._raft.term and not self.is_standby

    def _count_ns(self) -> int:
        passed = self._clock() - self._at_ns
        return self._from_ns + (passed if self.can_propose else int(passed * (1 - self._drift)))

    def _count_from(self, time_ns: int, term: int) -> None:
        self._from_ns = max(time_ns, self._machine.table.leases.time_ms * _MS)
        self._at_ns, self._term = self._clock(), term

    # -- synchronization -----------------------------------------------------------------------------------------------

    def time_and_term(self) -> tuple[int, int]:
        """Return the time for a status, and the term from which it derives (0 for an estimate)."""
        return self.now_ms, self._term

    def read_clocks(self) -> ClockReading:
        """Read the clocks for a status. Call this after `time_and_term`, or a pause in between counts twice."""
        return self.peer_clocks.read(self._raft.peers)

    def handle_status(self, node_id: str, time_and_term: tuple[int, int], clocks: ClockReading | None = None) -> None:
        """Update the time from a peer's status, unless the status has the time of an earlier term."""
        time_ms, term = time_and_term
        age = self.peer_clocks.measure(node_id, clocks)
        wall_ms = time_ms if clocks is None else clocks.wall_ms
        # A peer that still uses an outdated leader's time must not push the estimate ahead.
        guess_ms = min(time_ms, self.now_ms) if 0 < term < self._written_term else time_ms
        transit_ms = 0 if age.most_ns is None else (age.most_ns - age.least_ns) // _MS
        self._reports[node_id] = _Report(guess_ms, wall_ms, self._clock() - age.least_ns, transit_ms)
        if term < max(1, self._term, self._written_term):
            return
        raft, time_ns = self._raft, time_ms * _MS + age.least_ns
        if raft.role == LEADER and term == raft.term:
            return      # only `_take_over` starts the time of this node's own term
        if term > self._term:
            self._count_from(time_ns, term)
        elif node_id == raft.leader and term == raft.term:
            time_ns = max(time_ns, self._count_ns())
            if age.most_ns is not None:     # only a round trip can show that this node is ahead
                time_ns = min(time_ns, (time_ms + 1) * _MS + age.most_ns)
            self._count_from(time_ns, term)
        elif not raft.leader or term < raft.term:       # that leader is gone: use the highest lower bound
            self._count_from(max(time_ns, self._count_ns()), term)
        self._record_lag()

    def applied(self, term: int) -> None:
        """Update the time after applying entries of `term`, or a snapshot that ends in it."""
        self._is_refused = False
        written_ms = self._machine.table.leases.time_ms
        if written_ms != self._written_ms:
            self._written_ms, self._written_term = written_ms, term
            if 0 < self._term < term:
                self._count_from(written_ms * _MS, term)
                self._record_lag()
        if self._term and self._is_new_leader:
            self._take_over(self._count_ns())

    @property
    def _is_new_leader(self) -> bool:
        """Whether this node is the leader and has applied all earlier terms, but has not taken over the time yet."""
        return self._raft.role == LEADER and self._machine.applied_term == self._raft.term != self._term

    def _take_over(self, time_ns: int) -> None:
        """Make this node's time the cluster time.

        Its first time entry must be later than all previous ones, because followers notice only a changed time. A
        status is broadcast immediately; otherwise followers would continue from that entry, which may be old by the
        time they apply it.
        """
        self._count_from(max(time_ns, (self._machine.table.leases.time_ms + 1) * _MS), self._raft.term)
        self._caught_up_ns = self._at_ns
        self._correction.reset()
        if self._has_pausable_leases:
            self._outages.take_over(self.now_ms, self._machine.table.leases.time_ms)
        self._record_lag()
        self._gossip.broadcast_soon()

    def inherit(self, time_ms: int) -> None:
        """Continue from the time of a standby's source, on the leader that is about to take slots over."""
        self._take_over(time_ms * _MS)

    def tick(self, now: int) -> None:
        """Catch up or take over the time as the leader, and record the lag. Called each tick."""
        self._is_refused = False
        if self.can_propose:
            self._count_from(self._count_ns(), self._term)      # limits the drift discount after a step-down
            self._catch_up(now)
            self._correct(now)
        elif self._is_new_leader:
            if self._term:
                self._take_over(self._count_ns())
            elif not self.is_standby:
                self._init_from_wall_clocks(now)
        self._record_lag()

    # -- outages -------------------------------------------------------------------------------------------------------

    @property
    def _has_pausable_leases(self) -> bool:
        return self._machine.table.leases.pausable_count > 0

    def note_availability(self, age_ms: int) -> None:
        """Note that a leader had a majority `age_ms` ago. Call this on each tick while pausable leases exist."""
        now_ms, logged_ms = self.now_ms, self._machine.table.leases.time_ms
        if self.can_propose:
            self._outages.check_stall(now_ms, logged_ms)
        else:
            self._outages.step_down()
        if self._term == self._written_term == self._raft.term:     # this term's first time entry has the outage
            self._outages.confirm(now_ms - age_ms, logged_ms)

    def _outage_ms(self, now_ms: int) -> int:
        if not self._has_pausable_leases:
            return 0
        self._outages.check_stall(now_ms, self._machine.table.leases.time_ms)
        return self._outages.length_ms(now_ms)

    @property
    def _next_entry_ms(self) -> int | None:
        """When the next time entry is due, for a deadline or for the pausable leases; None if never."""
        leases = self._machine.table.leases
        earliest = leases.earliest_ms
        if earliest is None or not self._has_pausable_leases:
            return earliest
        return min(earliest, self._outages.next_entry_ms(max(self._last_ms, leases.time_ms)))

    # -- wall clocks -------------------------------------------------------------------------------------------------

    def _init_from_wall_clocks(self, now: int) -> None:
        """Initialize the time when no node knows it, once a majority has reported its estimate."""
        wall_ms = self._median_ms(now, wall_clocks=True)
        estimate_ms = self._median_ms(now, wall_clocks=False)
        if wall_ms is None or estimate_ms is None:
            return
        table = self._machine.table
        time_ms = wall_ms - self.offset_ms
        if self._deadlines.any_pending(self.now_ms):
            time_ms = min(time_ms, estimate_ms)
            if table.leases.time_ms > 1 and becomes_plausible(table.leases.time_ms + self.offset_ms, wall_ms):
                time_ms = 0     # the clocks cannot measure this downtime; 1 is the time of data imported from etcd
        if table.slots is not None and table.slots.record.lag_ms:   # a new shard's nodes may not have recorded it yet
            time_ms = min(time_ms, wall_ms - table.slots.record.lag_ms)
        self._take_over(time_ms * _MS)
        self._correct(now, is_urgent=True)

    def _catch_up(self, now: int) -> None:
        """Move the leader's time towards the wall clocks, if no deadline is pending or about to be applied.

        The time gains no more than has elapsed, so wall clocks that are wrong for a moment have a small effect.
        """
        if self._grants_index is None:
            self._grants_index = self._raft.log.last_index
        if self._machine.applied_index < self._grants_index:
            return
        if self._machine.is_pinned:     # the paused commands set their deadlines from the time at which they began
            return
        allowed_ms = min((self._at_ns - self._caught_up_ns) // _MS, CATCH_UP_LIMIT_MS)
        wall_ms = self._median_ms(now, wall_clocks=True) if allowed_ms >= CATCH_UP_INTERVAL_MS else None
        lag_ms = 0 if wall_ms is None else wall_ms - self.unix_ms
        if lag_ms > CATCH_UP_LIMIT_MS:
            return      # unlike these steps, a correction can be undone
        if lag_ms > TOLERATED_LAG_MS and not self._deadlines.any_pending(self.now_ms):
            self._count_from(self._count_ns() + min(lag_ms, allowed_ms) * _MS, self._term)
            self._caught_up_ns = self._at_ns
            self._gossip.broadcast_soon()

    def _correct(self, now: int, *, is_urgent: bool = False) -> None:
        """Propose a new offset if the wall clocks of a majority are all ahead of Unix time, or all behind it."""
        machine = self._machine
        if machine.is_pinned or machine.checkpointer.over_limit:
            return
        unix_ms = self.unix_ms
        error_ms = self._clock_error_ms(now, unix_ms)
        if not self._correction.is_due(unix_ms, error_ms, self._clock() // _MS, is_urgent=is_urgent):
            return
        offset_ms = self.offset_ms + error_ms
        if abs(offset_ms) < TOLERATED_ERROR_MS // 2:        # the clocks are back, and so are the absolute deadlines
            offset_ms = 0
        try:
            self.propose_time(offset_ms=offset_ms)
        except (NotLeader, Overloaded, Transferring):
            return      # the next tick or the next leader retries
        self._correction.reset()
        log.warning(
            "correcting the cluster's time by %+.1f s to match the voters' clocks; pending TTLs keep their durations",
            error_ms / 1000,
        )

    def _clock_error_ms(self, now: int, unix_ms: int) -> int:
        """Return how far at least the wall clocks of a majority are ahead of `unix_ms`; negative if they are behind."""
        majority = len(self._raft.membership.voters) // 2 + 1
        readings = self._read_voters(now, wall_clocks=True)
        if len(readings) < majority:
            return 0
        earliest = sorted([time_ms for time_ms, _ in readings])
        latest = sorted([time_ms + transit_ms for time_ms, transit_ms in readings])
        if latest[majority - 1] < unix_ms - TOLERATED_ERROR_MS:
            return earliest[majority - 1] - unix_ms
        return max(0, earliest[-majority] - unix_ms)

    def _median_ms(self, now: int, *, wall_clocks: bool) -> int | None:
        """Return the latest time that a majority of the voters' wall clocks, or of their estimates, has reached.

        A minority of the clocks can be ahead by any amount without effect. Returns None until a majority has reported.
        """
        majority = len(self._raft.membership.voters) // 2 + 1
        times = sorted([time_ms for time_ms, _ in self._read_voters(now, wall_clocks=wall_clocks)])
        return times[-majority] if len(times) >= majority else None

    def _read_voters(self, now: int, *, wall_clocks: bool) -> list[tuple[int, int]]:
        """Return a lower bound on each reporting voter's wall clock or estimate, and how much later it can be."""
        voters, now_ns = self._raft.membership.voters, self._clock()
        readings = [(self._wall_ms() if wall_clocks else self.now_ms, 0)] if self._raft.node_id in voters else []
        for voter in voters:
            report = self._reports.get(voter)
            if report is not None and self._gossip.status_of(voter, now) is not None:
                passed_ms = int((now_ns - report.sent_ns) * (1 - self._drift)) // _MS
                readings.append(((report.wall_ms if wall_clocks else report.time_ms) + passed_ms, report.transit_ms))
        return readings

    @property
    def recorded_lag_ms(self) -> int:
        """An upper bound on how far cluster time lags this node's wall clock; negative if the offset is."""
        lag_ms = self._lag_record.lag_ms
        return self.offset_ms + LAG_MARGIN_MS if lag_ms is None else lag_ms

    def _record_lag(self) -> None:
        """Keep the recorded lag above the actual one, by half a margin to two margins.

        It includes the offset, because a node that restarts has to estimate before it has applied its log.
        """
        if self._term:
            lag_ms = max(self.offset_ms, self._wall_ms() - self.now_ms)
            saved_ms = LAG_MARGIN_MS if self._lag_record.lag_ms is None else self._lag_record.lag_ms
            if not LAG_MARGIN_MS // 2 <= saved_ms - lag_ms <= 2 * LAG_MARGIN_MS:
                self._lag_record.save(lag_ms + LAG_MARGIN_MS)

    # -- time entries and expiry ---------------------------------------------------------------------------------------

    def propose_time(self, max_keys: int = 0, *, offset_ms: int | None = None) -> None:
        """Propose a time entry, ahead of a command that depends on the current time. Requires `can_propose`.

        If `max_keys` is nonzero, the entry expires at most that many keys. With `offset_ms`, it also sets the offset.
        Raises the same errors as `Raft.propose`.
        """
        builder = BatchBuilder()
        now_ms = self.now_ms
        self._before_expiry()
        is_pinned, outage_ms = self._machine.is_pinned, self._outage_ms(now_ms)
        limit, grace_ms = max_keys or MAX_EXPIRED_PER_ENTRY, 0
        grace_left_ms = self._grace_until_ms - self._clock() // _MS
        if is_pinned:       # nothing may expire, not even a lease whose keep-alive follows
            mark("keep-alive overtook a long request")
            limit, grace_ms = 0, 1
        elif grace_left_ms > 0:
            grace_ms = grace_left_ms
        else:
            self._grace_from_ms = 0
        nbytes = _entry_bytes(max_keys, grace_ms, outage_ms)
        body = struct.pack("<QIIQq", now_ms, limit, grace_ms, outage_ms, offset_ms or 0)
        builder.append(Kind.ENTRY_TIME, body[:nbytes] if offset_ms is None else body)
        self._last_index, _ = self._raft.propose(builder.take())
        self._outages.proposed(now_ms)
        self._last_ms, self._grants_index = self._last_ms if is_pinned else now_ms, None

    def extend_grace(self, lasted_ms: int) -> None:
        """Let no lease expire for a while, because keep-alives have waited for work that has lasted this long."""
        now_ms = self._clock() // _MS
        if not self._grace_from_ms or now_ms - self._worked_at_ms > MAX_GRACE_PERIOD_MS:
            self._grace_from_ms = now_ms
        self._worked_at_ms = now_ms
        if now_ms - self._grace_from_ms < max(MAX_GRACE_PERIOD_MS, lasted_ms + 1):
            self._grace_until_ms = max(self._grace_until_ms, now_ms + min(lasted_ms, MAX_GRACE_MS))

    def proposed_deadlines(self) -> None:
        """Record that the last entry may set deadlines, so that the time does not catch up before it is applied."""
        self._grants_index = None

    @property
    def has_due_expiry(self) -> bool:
        """Whether a deadline has passed that no time entry covers yet. New commands must not see such a key."""
        earliest = None if self._machine.is_pinned else self._machine.table.leases.earliest_ms
        return earliest is not None and self.can_propose and self._last_ms < earliest <= self.now_ms

    def ms_until_expiry(self) -> float:
        """Return the time until this node must propose a time entry, or infinity if it has nothing to expire."""
        earliest = self._next_entry_ms
        return math.inf if earliest is None or not self.can_propose else earliest - self.now_ms

    @property
    def is_entry_due(self) -> bool:
        """Whether this node is the leader, and should propose a time entry now.

        The previous time entry must first be applied, or truncated by another leader.
        """
        raft = self._raft
        if not self.can_propose or not self._has_deadlines() or self.ms_until_expiry() > 0:
            return False
        if self._machine.checkpointer.over_limit or self._machine.is_pinned or self._is_refused:
            return False
        return min(self._last_index, raft.log.last_index) <= raft.applied_index

    def expire_due(self) -> None:
        """Propose a time entry if one is due."""
        if not self.is_entry_due:
            return
        leases = self._machine.table.leases
        left_over = (leases.earliest_ms or 0) <= leases.time_ms
        try:
            self.propose_time(EXPIRY_BATCH_KEYS if left_over else 0)
        except (NotLeader, Overloaded, Transferring):
            self._is_refused = True

    def check_invariants(self) -> None:
        """Check what is true between any two events."""
        applied_term = self._machine.applied_term
        require(self._written_term <= applied_term, "the log's time was set by an applied entry")
        require(not self.can_propose or applied_term == self._term, "a leader's time follows all earlier terms")
        require(self._term == 0 or self._from_ns > 0, "a known time is positive")
        require(self._caught_up_ns <= self._at_ns, "the time has caught up only in the past")
        require(self._grace_from_ms <= self._worked_at_ms, "a grace period begins with long work")
