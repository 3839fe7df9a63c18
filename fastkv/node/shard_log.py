"""What sharding needs from a node's log. `service/shards` decides when."""

from collections.abc import Callable, Iterator
from contextlib import suppress

from fastkv._core.codes import Kind, Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv._core.redis.encoding.forwarded import find_outcomes
from fastkv._core.state.shards.shard_state import copy_entries
from fastkv._core.state.shards.slots import Slots
from fastkv.kv.state_machine import StateMachine
from fastkv.model.shard_map import ShardRecord
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.ticks import Ticks
from fastkv.node.replication.log_inspect import read_page
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.proposer import Proposer
from fastkv.raft import LEADER, Membership, NotLeader, Overloaded, Raft, Transferring
from fastkv.wire.shards import Entries

ENTRIES_BYTES = 1 << 20
MAX_ENTRIES = 8192

DIGESTED_BYTES_PER_READ = 4 << 20
"""On average. A standby reads entries every few milliseconds, so not every read can digest all edited strings."""

Done = Callable[[int], object]
"""Receives OK once the entries are applied, or the status of a failed write."""


def _compare_and_set(kind: int, version: int, document: bytes) -> EntryBatch:
    builder = BatchBuilder()
    builder.append(kind, version.to_bytes(8, "little") + document)
    return builder.take()


class ShardLog:
    """Changes the shard record, and copies entries and users from other shards."""

    def __init__(
        self, raft: Raft, machine: StateMachine, time: ClusterTime, guard: AuthGuard, proposer: Proposer,
        backpressure: Backpressure, ingress: Ingress, ticks: Ticks,
    ) -> None:  # fmt: skip
        self._raft = raft
        self._machine = machine
        self._time = time
        self._guard = guard
        self._proposer = proposer
        self._backpressure = backpressure
        self._ingress = ingress
        self._ticks = ticks
        self._checked: Slots | None = None
        """The last applied record whose invariants have held. A record never changes."""
        self._reads_without_hash = 0
        self.on_change: list[Callable[[], object]] = []
        """Called when the applied record may have changed."""
        self.changed()

    def changed(self) -> None:
        """Follow the applied record."""
        self._time.is_standby = self.is_standby
        for callback in self.on_change:
            callback()

    def check_invariants(self) -> None:
        """Check the applied record, once for each version."""
        slots = self._machine.table.slots
        if slots is not None and slots is not self._checked:
            slots.record.check_invariants()
            self._checked = slots

    def is_splitting(self) -> bool:
        """Return whether the cluster is the source or the standby of a split."""
        slots = self._machine.table.slots
        return slots is not None and slots.record.split is not None and not slots.is_restored

    @property
    def is_standby(self) -> bool:
        """Whether the cluster still replays the log of its source."""
        return self._machine.table.shard.position > 0

    @property
    def leads(self) -> bool:
        """Whether this node is the leader, and has applied the entries of earlier leaders."""
        return self._raft.role == LEADER and self._machine.applied_term == self._raft.term

    @property
    def membership(self) -> bytes:
        """The applied membership, encoded."""
        return self._machine.membership

    @property
    def disks(self) -> list[str]:
        """The disk IDs of the members, and then those of former members. They tell two standbys apart."""
        applied = Membership.decode(self._machine.membership)
        return [f"{disk:016x}" for disk in (*(member.disk for member in applied.members), *applied.removed) if disk]

    @property
    def state_hash(self) -> int | None:
        """The hash of the applied state; None in the middle of an entry."""
        return None if self._machine.is_applying else self._machine.state_hash

    @property
    def limits_problem(self) -> str:
        """Why this node cannot apply all entries of the standby's source; empty if it can."""
        own, agreed = self._machine.own_limits, self._machine.limits
        is_small = any(ours < theirs for ours, theirs in zip(own, agreed, strict=True))
        return f"its limits on a request, {own}, are below the source's, {agreed}" if is_small else ""

    def read_entries(self, first: int) -> Entries | None:
        """Return applied entries from index `first` on, or no entries if that is 0. Return None if it is compacted."""
        machine = self._machine
        if 0 < first <= self._raft.log.base_index:
            return None
        count = min(MAX_ENTRIES, machine.applied_index + 1 - first) if first else 0
        batches = [segment.batch for segment in read_page(self._raft.log, first, ENTRIES_BYTES, count)]
        if len(batches) > 1 and batches[-1].nbytes > ENTRIES_BYTES:     # the largest entry fills a frame
            batches.pop()
        time_ms, term = self._time.time_and_term()      # the time of an earlier leader may be ahead
        return Entries(
            machine.applied_index, self._sample_hash(), time_ms if term >= machine.applied_term else 0,
            self._time.recorded_lag_ms, sum(map(len, batches)), b"".join([batch.data for batch in batches]),
        )  # fmt: skip

    def is_recent(self, index: int, max_lag: int) -> bool:
        """Return whether the log has all entries after an index, and at most `max_lag` of them are applied."""
        log = self._raft.log
        return max(log.base_index, self._machine.applied_index - max_lag) <= index <= log.last_index

    def find_outcomes(self, after: int, origin: int, batch_id: int) -> Iterator[list[bytes] | None]:
        """Yield the outcomes of a batch in the applied entries, a page at a time; None if some are compacted."""
        while after < self._machine.applied_index:
            if after < self._raft.log.base_index:
                yield None
                return
            page = read_page(self._raft.log, after + 1, ENTRIES_BYTES, self._machine.applied_index - after)
            after = page[-1].last_index
            yield [each for segment in page for each in find_outcomes(segment.batch, origin, batch_id)]

    def _sample_hash(self) -> int:
        """Return the state hash, or 0 if it is too soon to compute it again."""
        self._reads_without_hash += 1
        if self._machine.table.undigested_bytes > self._reads_without_hash * DIGESTED_BYTES_PER_READ:
            return 0
        self._reads_without_hash = 0
        return self._machine.state_hash

    def replace(self, version: int, record: ShardRecord | None, done: Done) -> None:
        """Replace the record if it still has this version; otherwise the status is CHANGE_REFUSED."""
        self._submit(_compare_and_set(Kind.ENTRY_SHARDS, version, b"" if record is None else record.encode()), done)

    def copy(self, batch: EntryBatch, first_index: int, done: Done) -> None:
        """Replay entries of the standby's source."""
        if self._backpressure.refuses_growth:
            done(Status.NO_SPACE)
        else:
            self._submit(copy_entries(batch, first_index), done)

    def _submit(self, batch: EntryBatch, done: Done) -> None:
        def applied(status: int, results: bytes) -> None:
            done(status or int.from_bytes(results[:2], "little"))

        self._proposer.submit_own(batch, applied, self._ticks.request_now)
        self._ingress.request_wake()

    def copy_users(self, version: int, document: bytes) -> None:
        """Try once to replace the auth document, if it still has this version."""
        if self._guard.is_settled and not self._machine.is_pinned:
            with suppress(NotLeader, Overloaded, Transferring):     # the next poll tries again
                self._guard.proposed(self._raft.propose(_compare_and_set(Kind.ENTRY_RULES, version, document))[0])
                self._ingress.request_wake()
