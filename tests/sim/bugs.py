"""Planted bugs, which show that the simulator's checks can fail.

Each bug is a context manager that patches production code while it is active. Real systems have had these bugs.
`test_bugs` runs seeds until one violates an invariant, and `python -m tests.sim --bug NAME` reports how many it takes.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any, NamedTuple
from unittest import mock

from fastkv._core.codes import Kind, Status
from fastkv._core.log.command import decode_command, encode_command, encode_session
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.encoding.requests import ClientFlag, Unexecuted
from fastkv._core.redis.footprint import Footprint
from fastkv._core.redis.leader.executor import Job
from fastkv._core.redis.leader.overlay import Overlay
from fastkv._core.redis.leader.pop_copies import RECOVER, RELEASE
from fastkv.api.redis.messaging.invalidations import Invalidations
from fastkv.api.redis.messaging.tracker import Tracker
from fastkv.api.redis.replies import NO_REPLY
from fastkv.api.redis.topology import master
from fastkv.api.redis.topology.master import MasterTracker
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.node import Node
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.deadlines import Deadlines
from fastkv.node.clocks.peer_clocks import Age, PeerClocks
from fastkv.node.components import Components
from fastkv.node.readiness import ReadinessTracker
from fastkv.node.redis.change_feed import ChangeFeed
from fastkv.node.redis.command_leader import CommandLeader, _Origin
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.redis.pending_commands import BlockedCommand, PendingCommands
from fastkv.node.redis.pop_recovery import PopRecovery
from fastkv.node.replication.snapshots import SnapshotFetcher
from fastkv.node.requests.native_path import NativePath
from fastkv.node.requests.pending_batch import DONE
from fastkv.node.requests.proposer import _Origin as NativeOrigin
from fastkv.node.requests.reads import ReadPath
from fastkv.node.requests.sequencer import Sequencer
from fastkv.node.requests.watches import Watch, WatchFilter, WatchRegistry
from fastkv.raft import Message, NotLeader, Raft, RaftLog, conf_change, election, follower, leader
from fastkv.raft.handlers import HANDLERS
from fastkv.raft.leader_lease import LeaderLease
from fastkv.raft.leader_state import LeaderState
from fastkv.raft.membership import Change, plan
from fastkv.raft.messages import PRE_VOTE_REPLY, VOTE_REPLY
from fastkv.wire.commands import Execute
from tests.reference.effects import HEADER
from tests.reference.txn_codec import Transaction, decode
from tests.sim.applications import DB
from tests.sim.events import MS
from tests.sim.memory_log import MemoryLogStore
from tests.sim.memory_store import MemorySnapshot, MemoryStore
from tests.sim.plan import LONG_PAUSES, NO_FEATURES, STALE_STATUSES, Feature, draw
from tests.sim.process import Process
from tests.sim.world import Violation, World

Switch = Callable[[], AbstractContextManager[Any]]


class Bug(NamedTuple):
    """A description, a context manager that plants the bug, its features, and plan overrides that expose it quickly."""

    what: str
    switch: Switch
    features: Feature
    hunt: dict[str, Any]


BUGS: dict[str, Bug] = {}
NETWORK_FAULTS = (("weather", 2), ("crash leader", 2), ("scatter", 1), ("split", 1))


def bug(name: str, what: str, features: Feature = NO_FEATURES, **hunt: Any) -> Callable[[Switch], Switch]:
    """Return a decorator that registers a bug."""

    def register(switch: Switch) -> Switch:
        needed = features or (Feature.QUEUES if name.startswith("redis-") else NO_FEATURES)
        BUGS[name] = Bug(what, switch, needed, {"extended_keys": False, "busy_signals": False} | hunt)
        return switch

    return register


@bug("vote-not-synced", "a vote is said before it is on the disk, and forgotten in a crash")
def _() -> AbstractContextManager[Any]:
    append = MemoryLogStore.append

    def forgetful(self: MemoryLogStore, hard_state: HardState | None, segments: list[Segment]) -> int:
        if hard_state is not None and not segments:
            hard_state = None
        return append(self, hard_state, segments)

    return mock.patch.object(MemoryLogStore, "append", forgetful)


@bug("old-term-commit", "an entry of an earlier term is committed by counting its copies (paper figure 8)")
def _() -> AbstractContextManager[Any]:
    def maybe_commit(self: Raft, state: LeaderState) -> None:
        index = leader.quorum_match_index(self, state, self.log.durable_index)
        if index > self.commit_index:
            self.commit_to(index)
            state.uncommitted.committed(index)
            if state.knows_commit(index):
                state.reads.committed()

    return mock.patch.object(leader, "maybe_commit", maybe_commit)


@bug("read-at-boot", "a new leader answers reads before it has committed an entry of its own term")
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(LeaderState, "knows_commit", return_value=True)


@bug("reused-read-context", "a later read is asked for under the same context as an earlier one")
def _() -> AbstractContextManager[Any]:
    put = ReadPath._send_request

    def put_again(self: ReadPath, now: int) -> None:
        self._last_context = 0
        put(self, now)

    return mock.patch.object(ReadPath, "_send_request", put_again)


@bug("truncates-always", "what a leader sends replaces all that follows, also where it is a late, shorter message")
def _() -> AbstractContextManager[Any]:
    def take(self: Raft, segment: Segment) -> None:
        first = max(segment.first_index, self.commit_index + 1)
        if first <= self.log.last_index:
            self.truncate_conflict(first)
        if first <= segment.last_index:
            self.store(segment.slice(first, segment.last_index))

    return mock.patch.object(follower, "_merge_segment", take)


@bug("ack-before-sync", "entries are acknowledged before they are on the disk")
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(Raft, "send_once_durable", Raft.send)


@bug("lazy-ack-before-sync", "a follower that applies lazily acknowledges before the sync", watchers=0)
def _() -> AbstractContextManager[Any]:
    persist = Node._persist_lazily

    def acknowledge_first(self: Node) -> None:
        self.parts.sender.send(self.raft.next_ready.send_after_persist)
        persist(self)

    return mock.patch.object(Node, "_persist_lazily", acknowledge_first)


@bug(
    "vote-on-outdated-log", "a vote overlooks the entries that were persisted lazily",
    faults=(("crash leader", 2), ("cut off leader", 1)), fault_us=(10 * MS, 60 * MS), operations=(("put", 1),),
    watchers=0, workers=0, changes=(),
)  # fmt: skip
@contextmanager
def _() -> Iterator[None]:
    persist, is_up_to_date = Node._persist_lazily, RaftLog.is_up_to_date
    unseen: dict[RaftLog, set[int]] = {}

    def hide(self: Node) -> None:
        for each in self.raft.next_ready.segments:
            unseen.setdefault(self.raft.log, set()).update(range(each.first_index, each.last_index + 1))
        persist(self)

    def overlook(self: RaftLog, last_index: int, last_term: int) -> bool:
        while last_index + 1 in unseen.get(self, ()):
            last_index += 1
        return is_up_to_date(self, last_index, last_term)

    with mock.patch.object(Node, "_persist_lazily", hide), mock.patch.object(RaftLog, "is_up_to_date", overlook):
        yield


@bug(
    "votes-counted-twice", "a vote that arrives twice counts twice", faults=NETWORK_FAULTS, fault_us=(10 * MS, 60 * MS)
)
def _() -> AbstractContextManager[Any]:
    def handle_vote_reply(self: Raft, message: Message) -> None:
        if self.votes.get(message.frm) and not message.reject:
            unheard = [voter for voter in self.membership.voters if voter not in self.votes]
            if unheard:
                message.frm = unheard[0]
        election.handle_vote_reply(self, message)

    return mock.patch.dict(HANDLERS, {VOTE_REPLY: handle_vote_reply, PRE_VOTE_REPLY: handle_vote_reply})


@bug(
    "lease-kept",
    "a leader that hands over goes on answering reads by its lease",
    lease_reads=True,
    operations=(("lease", 6), ("put", 5)),
    keys=3,
    workers=0,
    watchers=0,
    changes=(("transfer from a leader that is cut off", 1),),
    change_us=(20 * MS, 100 * MS),
)
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(LeaderLease, "revoke", return_value=None)


@bug("sync-tried-again", "a sync that failed is tried again, and succeeds; what it was for is gone")
def _() -> AbstractContextManager[Any]:
    def fail_disk(self: Process) -> None:
        """Behave like the kernel: mark the pages clean, so that the next sync has nothing to write."""
        self.machine.disk.in_flight.clear()

    return mock.patch.object(Process, "fail_disk", fail_disk)


@bug(
    "read-without-round",
    "a leader answers reads without asking anybody whether it still leads",
    faults=(("cut off leader", 1),),
    lasting_us=300 * MS,
)
def _() -> AbstractContextManager[Any]:
    replicate = leader.replicate

    def replicate_and_answer(self: Raft, state: LeaderState) -> None:
        replicate(self, state)
        leader.confirm_reads(self, state, self.newest_round)

    return mock.patch.object(leader, "replicate", replicate_and_answer)


@bug("unknown-as-not-done", "writes that may be in a log are said not to have been done when they time out")
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(NativePath, "_give_up", lambda self, pending: self._fail(pending, Status.NO_LEADER))


@bug("tag-overlooked", "a follower does not find its writes in the log, and sends them to the next leader again")
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(NativePath, "_find_tagged", return_value=None)


@bug("forward-duplicates", "the leader appends a forwarded batch again when its frame is repeated")
def _() -> AbstractContextManager[Any]:
    admit = NativeOrigin.admit

    def admit_again(self: NativeOrigin, batch_id: int, floor: int) -> bool:
        return admit(self, batch_id, floor) or (batch_id == self.last_id and batch_id not in self.refusals)

    return mock.patch.object(NativeOrigin, "admit", admit_again)


@bug(
    "forward-no-gap",
    "a node resends its writes although a snapshot may have replaced their entries",
    faults=(("cut off leader", 2), ("split", 1)),
    changes=(),
    lasting_us=500 * MS,
    fault_us=(300 * MS, 600 * MS),
    patience=5,
    snapshot_log_bytes=1,
    checkpoint_log_bytes=1000,
)
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(NativePath, "installed", return_value=None)


@bug("sessions-not-in-snapshot", "a snapshot leaves out the clients' sessions")
def _() -> AbstractContextManager[Any]:
    make_snapshot = MemoryStore._make_snapshot

    def forgetful(self: MemoryStore) -> MemorySnapshot:
        disk, sessions = self._disk, self._disk.sessions
        disk.sessions = {}
        try:
            return make_snapshot(self)
        finally:
            disk.sessions = sessions

    return mock.patch.object(MemoryStore, "_make_snapshot", forgetful)


@bug("hasty-change", "members change in one step, by a leader that does not know yet what is committed (Ongaro, 2015)")
def _() -> AbstractContextManager[Any]:
    def propose(self: Raft, change: Change, since: int | None = None) -> int:
        if self.leader_state is None:
            raise NotLeader(self.leader)
        planned = plan(self.membership, change)
        return conf_change.append_membership(self, self.leader_state, planned.final() if planned.outgoing else planned)

    return mock.patch.object(conf_change, "propose", propose)


@bug("expiry-by-local-clock", "a node drops sessions when its own clock says so, not the log")
def _() -> AbstractContextManager[Any]:
    tick, apply = StateMachine.tick, StateMachine.apply

    def count(self: StateMachine, passed: int) -> None:
        self.__dict__["ticks"] = self.__dict__.get("ticks", 0) + passed
        tick(self, passed)

    def expire(self: StateMachine, segment: Segment, first: int, last: int, results: Any) -> int:
        if self.__dict__.get("ticks", 0) % 64 >= 48:        # all open sessions count as too old now
            builder = BatchBuilder()
            for entry in segment.batch.entries():
                for_one = encode_session(1) + entry.body[len(encode_session(1)) :]
                builder.append(entry.kind, for_one if entry.kind == Kind.ENTRY_SESSION else entry.body)
            segment = Segment(segment.first_index, segment.term, builder.take())
        return apply(self, segment, first, last, results)

    return mock.patch.multiple(StateMachine, tick=count, apply=expire)


@bug(
    "deadline-anew",
    "a new leader goes on from the time in the log, so a deadline begins anew with each",
    faults=(("crash leader", 1),),
    changes=(),
    clock_rates=(0.99, 1.01),
    workers=20,
)
def _() -> AbstractContextManager[Any]:
    def take_over(self: ClusterTime, time_ns: int) -> None:
        self._count_from(0, self._raft.term)

    return mock.patch.object(ClusterTime, "_take_over", take_over)


@bug("one-wall-clock", "a leader counts by its own wall clock", faults=(("wrong wall clock", 1), ("crash leader", 1)))
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(ClusterTime, "_count_ns", lambda self: self._wall_ms() * 1_000_000)


def statuses_look_current() -> AbstractContextManager[Any]:
    """Treat every status as at most 20 ms old."""
    return mock.patch.object(PeerClocks, "measure", return_value=Age(0, 20 * MS * 1000))


@bug(
    "stale-status-as-current",
    "a follower sets its time back to that of a status which has waited in a socket",
    **LONG_PAUSES,
)
def _() -> AbstractContextManager[Any]:
    return statuses_look_current()


@bug(
    "restart-drops-lag",
    "stale statuses make the time lag, and after a restart of all nodes it jumps to the wall clocks",
    **(LONG_PAUSES | {"faults": ((STALE_STATUSES, 3), ("crash all", 1))}),
)
@contextmanager
def _() -> Iterator[None]:
    with statuses_look_current(), mock.patch.object(ClusterTime, "recorded_lag_ms", 0):
        yield


@bug("catch-up-with-deadlines", "a leader catches up with the wall clocks while deadlines are pending")
def _() -> AbstractContextManager[Any]:
    def catch_up(self: ClusterTime, now: int) -> None:
        self._count_from(max(self._count_ns(), (self._median_ms(now, wall_clocks=True) or 0) * 1_000_000), self._term)

    return mock.patch.object(ClusterTime, "_catch_up", catch_up)


def _misapply(change: Callable[[StateMachine, int, bytes], bytes]) -> AbstractContextManager[Any]:
    """Apply the bodies that `change(machine, kind, body)` returns. The oracle still sees the committed entries."""
    apply = StateMachine.apply

    def apply_changed(self: StateMachine, segment: Segment, first: int, last: int, results: Any) -> int:
        builder = BatchBuilder()
        for kind, body in segment.batch.entries():
            builder.append(kind, change(self, kind, body))
        report = self.on_applied
        with mock.patch.object(self, "on_applied", lambda _, *indexes: report(segment, *indexes)):
            return apply(self, Segment(segment.first_index, segment.term, builder.take()), first, last, results)

    return mock.patch.object(StateMachine, "apply", apply_changed)


@bug("half-a-transaction", "a node that begins a checkpoint in the middle of a transaction keeps its first step only")
def _() -> AbstractContextManager[Any]:
    def halve(body: bytes) -> bytes:
        kind, _, value, _, _, session, db, *_ = decode_command(Kind.ENTRY_TXN, body)
        compares, then, otherwise, _ = decode(value)
        return encode_command(kind, b"", Transaction(compares, then[:1], otherwise).encode(), session=session, db=db)

    return _misapply(lambda at, kind, body: halve(body) if kind == Kind.ENTRY_TXN and at.checkpointer.is_due else body)


@bug("watch-skips-a-revision", "a watch that has caught up does not hear of what was applied in that turn")
def _() -> AbstractContextManager[Any]:
    join = WatchRegistry._join

    def join_late(self: WatchRegistry, watch: Watch) -> None:
        join(self, watch)
        self._synced_revision = self._machine.revision + 1

    return mock.patch.object(WatchRegistry, "_join", join_late)


@bug("put-ignores-database", "every node applies a put to database 0", extended_keys=True)
def _() -> AbstractContextManager[Any]:
    return _misapply(lambda _, kind, body: body[:3] + b"\0" + body[4:] if kind == Kind.ENTRY_PUT else body)


@bug("watch-leaves-database", "a watch without an end includes the later databases", extended_keys=True, watchers=15)
def _() -> AbstractContextManager[Any]:
    in_db = WatchFilter.in_db

    def unbounded(self: WatchFilter, db: int) -> WatchFilter:
        return in_db(self, db)._replace(end=b"") if self.end == b"" else in_db(self, db)

    return mock.patch.object(WatchFilter, "in_db", unbounded)


# -- Redis commands ----------------------------------------------------------------------------------------------------


@bug("redis-early-resend", "a node sends a batch to a new leader before it has applied an entry of the new term")
def _() -> AbstractContextManager[Any]:
    advance = CommandPath.advance

    def resend(self: CommandPath, now: int) -> None:
        for pending in self._attempts():
            if pending.attempt.term < self._raft.term:
                self._retry(pending, 0)
        advance(self, now)

    return mock.patch.object(CommandPath, "advance", resend)


@bug(
    "redis-no-resend",
    "a node never sends its blocked commands to a new leader",
    faults=(("crash leader", 1),),
    changes=(),
    blocking_share=0.8,
    redis_clients=30,
)
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(CommandPath, "_attempts", lambda self: list(self._active.values()))


@bug("redis-duplicates", "the leader executes a batch again when its frame is repeated")
def _() -> AbstractContextManager[Any]:
    admit = _Origin.admit

    def admit_again(self: _Origin, batch_id: int, floor: int) -> bool:
        return admit(self, batch_id, floor) or (batch_id not in self.jobs and batch_id not in self.refusals)

    return mock.patch.object(_Origin, "admit", admit_again)


IN_FLIGHT = {"wire_us": 3 * MS, "think_us": 20 * MS, "redis_clients": 8, "clients": 1, "watchers": 0, "changes": ()}
SHARING = IN_FLIGHT | {"workers": 3, "shared_share": 1, "watching_share": 0}


def _overlooking(kinds: set[Kind]) -> AbstractContextManager[Any]:
    """Treat the batches in flight that have only these kinds of entries as if they changed nothing."""
    prepare = Sequencer.prepare

    def overlook(self: Sequencer, overlay: Overlay) -> bool:
        overlay.applied(self._machine.applied_index)
        for segment in self._raft.log.slice(overlay.last_index + 1, 1 << 30, 1 << 30):
            if {entry.kind for entry in segment.batch.entries()} <= kinds:
                overlay.add_own(segment.last_index)
            else:
                overlay.add_other(segment.batch, segment.last_index)
        return prepare(self, overlay)

    return mock.patch.object(Sequencer, "prepare", overlook)


@bug("redis-unapplied-log", "commands do not see the changes of earlier commands that are in flight")
def _() -> AbstractContextManager[Any]:
    finish = CommandLeader._finish

    def forget(self: CommandLeader, entry: Any, now: int) -> None:
        self._executor.overlay.applied(self._machine.applied_index)
        finish(self, entry, now)

    return mock.patch.object(CommandLeader, "_finish", forget)


@bug("redis-overlooks-writes", "commands do not wait for other APIs' writes to their keys", **SHARING)
def _() -> AbstractContextManager[Any]:
    return _overlooking({Kind.ENTRY_PUT, Kind.ENTRY_DELETE, Kind.ENTRY_TXN})


@bug(
    "redis-overlooks-leases", "commands use a key whose lease an entry in flight ends",
    **SHARING | {"lease_revokers": 4},
)  # fmt: skip
def _() -> AbstractContextManager[Any]:
    return _overlooking({Kind.ENTRY_LEASE, Kind.ENTRY_TIME})


@bug("redis-overlooks-expiry", "commands use the applied time, and a key that an entry in flight expires", **SHARING)
def _() -> AbstractContextManager[Any]:
    execute = CommandLeader._execute

    def at_applied_time(self: CommandLeader, now: int) -> None:
        if self._sequencer.is_drained or not self._table.leases.time_ms:
            execute(self, now)
        else:
            self._finish(self._executor.run(self._table.leases.time_ms), now)

    return mock.patch.object(CommandLeader, "_execute", at_applied_time)


@bug(
    "redis-overlooks-watched",
    "EXEC succeeds although an entry in flight changes a key that it watches",
    **SHARING | {"watching_share": 1},
)
def _() -> AbstractContextManager[Any]:
    return BUGS["redis-unapplied-log"].switch()     # these transactions read nothing else


@bug("redis-old-overlay", "a leader keeps the changes that it had in flight in an earlier term")
def _() -> AbstractContextManager[Any]:
    follow = CommandLeader.follow_raft

    def keep_overlay(self: CommandLeader) -> None:
        if self._term != (self._raft.term if self._raft.leader_state else 0):
            with mock.patch("fastkv.node.redis.command_leader.Executor", return_value=self._executor):
                follow(self)

    return mock.patch.object(CommandLeader, "follow_raft", keep_overlay)


@bug("redis-unconfirmed-poll", "a command without effects is answered without a read round", **IN_FLIGHT)
def _() -> AbstractContextManager[Any]:
    def release(self: CommandLeader, outcomes: bytes) -> None:
        self._read_confirmed(self._term, 0, outcomes)

    return mock.patch.object(CommandLeader, "_confirm", release)


@bug("redis-reply-before-commit", "the leader sends the replies when it appends their entry")
def _() -> AbstractContextManager[Any]:
    execute = CommandLeader._execute

    def execute_and_reply(self: CommandLeader, now: int) -> None:
        log = self._raft.log
        first = log.last_index + 1
        execute(self, now)
        if self._entry_index == first:
            body = bytes(log.slice(first, 1 << 30, 1)[0].batch.entries()[0].body)
            self.applied(body[HEADER.size + HEADER.unpack_from(body)[2] :])

    return mock.patch.object(CommandLeader, "_execute", execute_and_reply)


@bug(
    "redis-no-gap",
    "a node resends a batch although a snapshot may have replaced the entry with its replies",
    faults=(("cut off leader", 2), ("split", 1)),
    changes=(),
    lasting_us=500 * MS,
    fault_us=(300 * MS, 600 * MS),
    patience=5,
    snapshot_log_bytes=1,
    checkpoint_log_bytes=1000,
)
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(CommandPath, "installed", return_value=None)


@bug("redis-local-timeout", "a node ends the wait of a blocked command without the leader's consent")
def _() -> AbstractContextManager[Any]:
    send = CommandPath._send

    def send_and_fail(self: CommandPath, pending: PendingCommands, *, is_first: bool = False) -> bool:
        is_sent = send(self, pending, is_first=is_first)
        if isinstance(pending, BlockedCommand) and pending.is_cancelled and pending.state is not DONE:
            self._fail(pending, Unexecuted.CANCELLED)
        return is_sent

    return mock.patch.object(CommandPath, "_send", send_and_fail)


@bug("redis-loses-place", "a blocked command goes to the end of the queue when its node sends another batch")
def _() -> AbstractContextManager[Any]:
    receive = CommandLeader.receive

    def requeue(self: CommandLeader, node_id: str, message: Execute, now: int) -> None:
        receive(self, node_id, message, now)
        earlier = self.__dict__.setdefault("messages", {})
        earlier[message.origin, message.batch_id] = message
        origin = self._origins.get(message.origin)
        for job in [job for job in origin.jobs.values() if job.is_blocked][:1] if origin else ():
            self._executor.unblock(job)
            requests = earlier[job.origin, job.batch_id].requests
            again = origin.jobs[job.batch_id] = Job(job.origin, job.batch_id, requests)
            again.heard_at = now
            self._executor.submit(again)

    return mock.patch.object(CommandLeader, "receive", requeue)


@bug("redis-no-recovery", "the leader never returns the popped elements of a dead node", Feature.POP_RECOVERY)
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(PopRecovery, "_recover_gone_holders", return_value=None)


@bug("redis-releases-undelivered", "a node releases popped elements that it could not deliver", Feature.POP_RECOVERY)
def _() -> AbstractContextManager[Any]:
    commands_for = PopRecovery._commands_for
    return mock.patch.object(PopRecovery, "_commands_for", lambda self, _, sets: commands_for(self, RELEASE, sets))


@bug("redis-hasty-recovery", "a new leader returns the popped elements of running nodes too", Feature.POP_RECOVERY)
def _() -> AbstractContextManager[Any]:
    recover = PopRecovery._recover_gone_holders

    def recover_all(self: PopRecovery) -> None:
        is_new = self._searched_term != self._raft.term
        recover(self)
        if is_new:
            self._unsent.extend([RECOVER, each.to_bytes(8, "little"), b""] for each in sorted(self._copies.holders))

    return mock.patch.object(PopRecovery, "_recover_gone_holders", recover_all)


# -- reverted fixes of release 0.4; those in compiled code are reverted at the nearest Python function ----------------

CALM = {"faults": (("drifting clocks", 1),), "changes": (), "workers": 0, "watchers": 0, "clients": 1}


@bug(
    "lease-ignores-grants", "a leader derives its lease from its own election timeout",
    Feature.MIXED_SETTINGS | Feature.LONG_FAULTS, faults=(("cut off leader", 3), ("crash", 1)),
    changes=(("transfer", 1),), clock_rates=(0.99, 1.01), clients=5, think_us=30 * MS, workers=0, watchers=0,
)  # fmt: skip
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(LeaderLease, "granted", return_value=None)


@bug("ready-while-behind", "a node is ready although it is still catching up")
def _() -> AbstractContextManager[Any]:
    def advance_round(self: ReadinessTracker) -> None:
        self._current_ms = self._now_ms

    return mock.patch.object(ReadinessTracker, "_advance_round", advance_round)


@bug(
    "keep-alive-expires-fields", "a keep-alive lets fields expire under a long request",
    Feature.LONG_REQUESTS | Feature.KEEP_ALIVES | Feature.FIELD_TTLS, **CALM | {"clients": 10},
)  # fmt: skip
def _() -> AbstractContextManager[Any]:
    def settle_time(self: StateMachine, kind: int, body: bytes) -> bytes:
        """Let a time entry expire a key if none is due. That changes only the time by which fields expire."""
        is_due = (self.table.leases.earliest_ms or 1 << 64) <= int.from_bytes(body[:8], "little")
        return body[:8] + b"\1" + body[9:] if kind == Kind.ENTRY_TIME and body[8:] and not is_due else body

    return _misapply(settle_time)


@bug(
    "clock-step-expires-fields", "the time catches up with the wall clocks although fields have a TTL",
    Feature.CLOCK_STEPS | Feature.FIELD_TTLS, **CALM | {"faults": (("clock step", 1),)},
)  # fmt: skip
def _() -> AbstractContextManager[Any]:
    return mock.patch.object(Deadlines, "earliest_ms", property(lambda self: self._table.leases.earliest_ms))


@bug("flush-keeps-caches", "a flush invalidates nothing", Feature.TRACKING | Feature.FLUSHES, **CALM)
def _() -> AbstractContextManager[Any]:
    def skip_flush(self: Invalidations, footprint: Footprint) -> tuple[Footprint]:
        if footprint.has_flushed:
            footprint.has_flushed = False
            self.readers.clear()
        return (footprint,)

    return _before(Invalidations, "begin_request", skip_flush)


def _before(owner: type, name: str, change: Callable[..., tuple[Any, ...]]) -> AbstractContextManager[Any]:
    """Call a method with the arguments that `change` makes of its own."""
    method = getattr(owner, name)
    return mock.patch.object(owner, name, lambda self, *arguments: method(self, *change(self, *arguments)))


@bug("groups-keep-caches", "changes of consumer groups invalidate nothing", Feature.TRACKING | Feature.STREAMS, **CALM)
def _() -> AbstractContextManager[Any]:
    return _before(Invalidations, "invalidate", lambda _, keys, writer: ([k for k in keys if k[1][:1] != b"x"], writer))


@bug("undeclared-keys-untracked", "only declared keys are tracked", Feature.TRACKING | Feature.SCRIPTS, **CALM)
def _() -> AbstractContextManager[Any]:
    return _before(Footprint, "add_read", lambda _, db, key: (db, key.removeprefix(b"u")))


@bug("needless-invalidation", "a change that a read has seen invalidates it", Feature.TRACKING, **CALM)
def _() -> AbstractContextManager[Any]:
    return _before(ChangeFeed, "add_unlogged", lambda _, revision, footprint: (max(0, revision - 1), footprint))


@bug("invalidation-leaks-names", "a user learns of unreadable keys", Feature.TRACKING | Feature.PERMISSIONS, **CALM)
def _() -> AbstractContextManager[Any]:
    return _before(Tracker, "invalidate", lambda _, db, key: (DB, key))


@bug("sentinels-name-themselves", "each sentinel names its own node as the master", Feature.SENTINELS, **CALM)
def _() -> AbstractContextManager[Any]:
    def name_itself(self: MasterTracker, update: Any = MasterTracker.update) -> master.Topology:
        topology = update(self)
        own = topology.nodes.get(topology.status.node_id)
        return topology._replace(master=own and master._appoint(own, None, topology.status.term))

    return mock.patch.object(MasterTracker, "update", name_itself)


@bug("early-broadcast", "a reply follows its invalidation", Feature.TRACKING | Feature.SCRIPTS, **CALM)
def _() -> AbstractContextManager[Any]:
    flags = property(lambda self: ClientFlag.TRACKED | ClientFlag.TRACKS_READS * (not self.prefixes))
    return mock.patch.object(Tracker, "flags", flags)


@bug(
    "one-chunk-per-timeout", "a node ignores its source's smaller snapshot chunks", Feature.MIXED_SETTINGS,
    snapshot_chunk_bytes=100, snapshot_log_bytes=1, checkpoint_log_bytes=1000, workers=80,
)  # fmt: skip
def _() -> AbstractContextManager[Any]:
    def write_chunk(self: SnapshotFetcher, chunk: Any, write: Any = SnapshotFetcher._write_chunk) -> None:
        with mock.patch.multiple(self, _chunk_bytes=self._chunk_bytes, _restart_requests=lambda: None):
            write(self, chunk)

    return mock.patch.object(SnapshotFetcher, "_write_chunk", write_chunk)


@bug("reply-on-is-silent", "CLIENT REPLY ON after SKIP gets no reply", Feature.KEY_TTLS, **CALM)
def _() -> AbstractContextManager[Any]:
    return mock.patch("fastkv.api.redis.dispatch._silence", return_value=NO_REPLY)


LIMIT = 200


def without_own_checks() -> AbstractContextManager[Any]:
    """Turn off the nodes' own invariants, so that the simulator's checks have to find the bug."""

    def check_nothing(self: Components, *, thorough: bool) -> None:
        """Do nothing. A mock would keep each call."""

    return mock.patch.object(Components, "check_invariants", check_nothing)


def seeds_until_caught(
    name: str, *, first: int = 0, limit: int = LIMIT, operations: int = 2000, nodes: int = 5, hunted: bool = False
) -> tuple[int, str] | None:
    """Return the number of seeds from `first` that catch the bug, and the violation; None if `limit` seeds do not.

    Seeds without the bug's features are counted, but skipped. With `hunted`, each seed has exactly those features,
    and the bug's plan overrides.
    """
    _, switch, features, hunt = BUGS[name]
    with without_own_checks(), switch():
        for seed in range(first, first + limit):
            plan = replace(draw(seed, features), **hunt) if hunted else draw(seed)
            try:
                if features in plan.features:
                    World(seed, nodes=nodes, plan=plan).run(operations=operations)
            except Violation as violation:
                caught = seed - first + 1, str(violation)
                break
        else:
            return None
    with without_own_checks():
        World(seed, nodes=nodes, plan=plan).run(operations=operations)      # otherwise the bug was not the cause
    return caught
