"""Node: inbox → raft → persist → send → apply → reply. Synchronous, never blocks, no sockets.

Whatever happens (a peer's frame, a client's request, a tick, a durable ticket) changes state and asks for a pump; one
`pump` a turn of the loop then carries out what Raft decided:

1. requests of the turn become one proposal, one forwarded batch, or one question for a read index;
2. Raft's `Ready` is carried out in the order that safety needs: hard state and entries go to the log store, messages
   that may overlap the disk leave at once, those that may not are *held* until the ticket of that write is durable;
3. committed entries are applied, and their answers routed to whoever waits;
4. confirmed reads are served, and all answers and messages leave;
5. the node looks after itself: checkpoints, watches, what it tells the others.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Outbox
from fastkv._core.state.leases import Leases
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import SnapshotInfo, Store
from fastkv.node.address_updates import Moves, Notes
from fastkv.node.admin import Admin, DeliverAdmin, Request
from fastkv.node.admission import Refusals
from fastkv.node.applier import Applying
from fastkv.node.auth_guard import Guard
from fastkv.node.batching import Gathering
from fastkv.node.cluster_time import ClusterTime
from fastkv.node.eligibility import LeaderEligibility
from fastkv.node.gossip import Gossip
from fastkv.node.hash_check import Audit
from fastkv.node.idle import Resting
from fastkv.node.interfaces import Addresses, LagRecord, MemoryLagRecord, NodeParameters, Transport
from fastkv.node.members import Members
from fastkv.node.persistence import Persistence
from fastkv.node.raft_io import Inbox, Sending
from fastkv.node.reads import Reads
from fastkv.node.snapshot_install import Installation
from fastkv.node.snapshots import SnapshotFetch, SnapshotServer
from fastkv.node.staleness import Staleness
from fastkv.node.status import NodeStatus, StatusMaker
from fastkv.node.versions import Versions
from fastkv.node.watches import Watches
from fastkv.node.write_path import WritePath
from fastkv.raft import Leadership, Member, Membership, Message, Raft, Ready
from fastkv.raft_log_types import Segment
from fastkv.storage.interfaces import LogStore
from fastkv.wire.peer import decode_append, decode_forward, decode_raft

_APPEND: Final = int(Opcode.APPEND)
_RAFT: Final = int(Opcode.RAFT)


class Node:
    """One member of the cluster.

    `wake` is called when a pump is wanted; whoever runs the node calls `pump` once soon after. Times are ticks, counted
    by `tick`. Only leases and ages need `clock`: monotonic nanoseconds that also count while the process is paused or
    the machine suspended. `on_members` is told which nodes to reach, and where. `on_removed` is told that this node was
    removed from the cluster. `on_disowned` is called if the others do not take it for a founder, although its
    configuration names it as one; the node has to store that. `report` makes what the other nodes are told about this
    one beside consensus.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        store: Store,
        log: LogStore,
        transport: Transport,
        wake: Callable[[], None],
        *,
        clock: Callable[[], int],
        wall_ms: Callable[[], int] = lambda: 1,
        lag_record: LagRecord | None = None,
        count_time: Callable[[], None] = lambda: None,
        on_members: Callable[[Addresses], None] = lambda addresses: None,
        on_removed: Callable[[str], None] = lambda text: None,
        on_disowned: Callable[[], None] = lambda: None,
        report: Callable[[], dict[str, Any]] = dict,
        value_limit_bytes: int,
        open_limit_bytes: int,
    ) -> None:
        self.parameters, self.raft, self.machine, self.log, self.transport = parameters, raft, machine, log, transport
        self.now = self._tended_at = 0
        self.leadership = Leadership(raft.role, raft.leader, raft.term)
        """As of the last turn. Each change makes a new object, so that it is cheap to notice."""
        self._on_removed, self._wake, self._count_time = on_removed, wake, count_time

        # Each part is given the parts that it asks, all made above it. What others have to know goes through the node.

        # Requests: where they come in, where answers go out, and what waits in between.
        self.outbox = Outbox()
        self.ingress = Ingress(
            machine.table, wake, value_limit_bytes=value_limit_bytes, open_limit_bytes=open_limit_bytes
        )
        self.ingress.clock, self.ingress.random_bits = clock, raft.rng.getrandbits
        self.watches = Watches(
            machine, limit=parameters.watches, unread_limit=parameters.watch_unread_bytes,
            mark_ticks=parameters.watch_mark_ticks, leader_wait_ticks=parameters.leader_wait_ticks,
        )  # fmt: skip
        self._staleness = Staleness(raft, self.ingress, clock, parameters.tick_ms)

        # The other nodes: their status, which of them are members, where they are, which protocol they speak.
        self._audit = Audit(parameters.node_id, patience_ticks=parameters.status_expiry_ticks)
        self._gossip = Gossip(parameters, raft, transport, self._audit, machine.table.hash_points, report)
        self.time = ClusterTime(
            raft, machine, self._gossip, clock, wall_ms, lag_record or MemoryLagRecord(), drift=parameters.clock_drift
        )
        self._reads = Reads(parameters, raft, machine, self.ingress, clock, self.time)
        self.guard = guard = Guard(raft, machine)
        self.gathering = Gathering(raft, self.ingress, guard)
        self._writes = WritePath(parameters, raft, machine, transport, self.time, guard)
        self._applying = Applying(raft, machine, self._writes, self.time, self._membership_committed, guard.changed)
        guard.protect(self.ingress, self._writes, self._reads, self.watches)
        self._admin = Admin(parameters, raft, machine, transport, guard)
        machine.disk_reader.on_done = wake
        self._members = Members(
            parameters, raft, self._gossip, Membership.decode(machine.membership),
            on_members=on_members, on_removed=self._removed, on_disowned=on_disowned,
        )  # fmt: skip
        self.versions = Versions(parameters, raft, self._gossip, self._members)
        self._notes = Notes(self._members, Moves(parameters, raft, self._gossip, transport), self.versions, self._admin)
        self.ingress.newest_version = self.versions.newest
        self._writes.version = self.time.version = self.ingress.protocol_version = self.versions.cluster
        # This node's disk: what waits for it, whether it is good enough for a leader, snapshots, and what is refused.
        self._sending = Sending(raft, transport, self._staleness)
        self._persistence = Persistence(raft, log, self._sending.send)
        self._last_ticket = log.durable_ticket
        self._checkpoint_due = False
        self._eligibility = LeaderEligibility(raft, patience=parameters.disk_patience_ticks)
        self._snapshots = SnapshotServer(store, transport.send, parameters, self._audit.accuse)
        self._fetch = SnapshotFetch(store, transport.send, parameters, self._fetched)
        self._installation = Installation(
            raft, machine, store, log, keep_bytes=parameters.snapshot_log_bytes, on_installed=self._installed
        )
        self._inbox = Inbox(raft, log, self._members, self._installation, self._staleness)
        self._refusals = Refusals(self.ingress, machine, log, self._writes, self._audit)
        self.resting = Resting(
            parameters, raft, machine, self.time, self._writes, self._reads, self._fetch, self._installation,
            self._eligibility,
        )  # fmt: skip
        self._status = StatusMaker(
            parameters, raft, machine, log, self.ingress,
            gossip=self._gossip, members=self._members, versions=self.versions, writes=self._writes,
            audit=self._audit, snapshots=self._snapshots, fetch=self._fetch, installation=self._installation,
            time=self.time, watches=self.watches,
        )  # fmt: skip
        if raft.restoring:
            self._audit.accuse("the state was set aside by a repair, and a snapshot is not here yet")
            self._refusals.review()

    # -- what happens to a node --------------------------------------------------------------------------------------

    def tick(self, passed: int = 1) -> None:
        """So many ticks have passed. A node that may rest looks after itself only now and then."""
        self.now += passed
        raft = self.raft
        self._staleness.look()
        if not self._installation.restarting:
            for _ in range(passed):
                raft.tick()
        if self.now - self._tended_at >= self.resting.pause_ticks():
            self._tend(self.now - self._tended_at)
            self._tended_at = self.now
            return
        self._sending.ahead()
        if raft.has_ready():
            self._wake()

    def _tend(self, passed: int) -> None:
        """The node looks after itself, for the first time after so many ticks."""
        raft, before = self.raft, self.now - passed
        self.log.poll(passed)
        self._persistence.release()
        self.machine.tick(passed)
        self._checkpoint_due = self.machine.checkpoint_due
        raft.holds_back = self.machine.memory_is_full
        self.time.tick(self.now)
        self.watches.tick(passed, led=bool(self.leadership.leader))
        self._writes.expire(self.now)
        self._reads.expire(self.now)
        self._admin.expire(self.now)
        self._snapshots.tick(passed)
        self._fetch.tick(passed)
        self._eligibility.judge(self.now, self._persistence.waits(self.now), alarm=bool(self.alarm))
        self._installation.trim()
        if raft.log.nbytes_in_memory > self.parameters.log_memory_bytes:
            raft.log.evict(raft.log.last_index if raft.holds_back else raft.applied_index)
        self._refusals.review()
        if self._refusals.lacks_space:
            self._eligibility.crowded(self.now, self._gossip.with_room(raft.peers, self.now))
        self._tell()
        self.resting.tended()
        if self.now // self.parameters.rest_ticks != before // self.parameters.rest_ticks:
            self._notes.go_on(self.now)
            self._wake()
        elif self.gathering.review(self.now) or raft.has_ready() or len(self.outbox) or self.time.ends_something:
            self._wake()
        self.transport.flush()

    def durable(self) -> None:
        """The log store has made more durable: send what waited for it. On a follower that is mostly all."""
        self._persistence.release()
        self.transport.flush()
        if self._checkpoint_due or self._installation.busy or self._needs_turn():
            self._wake()

    def _needs_turn(self) -> bool:
        return self.raft.has_ready() or self._persistence.listen()

    def peer_frame(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes) -> None:
        """Take a frame from a peer. ValueError if it breaks the protocol: the link has to be closed."""
        if node_id in self._members.impostors:
            return
        self._count_time()
        if opcode == _APPEND:
            self._inbox.take(decode_append(node_id, self.raft.node_id, body, Message))
        elif opcode == _RAFT:
            self._inbox.take(decode_raft(node_id, self.raft.node_id, body, Message))
            self._sending.ahead()
            if not self._needs_turn():
                return          # most heartbeats and their answers, and those of followers that were not needed
        elif opcode == Opcode.FORWARD:
            refuse = self.ingress.refuse_writes
            self._writes.take_forward(node_id, request_id, decode_forward(body), self.now, refuse, stamp=code)
        elif opcode == Opcode.FORWARD_REPLY:
            self._writes.forward_answered(node_id, request_id, code, body)
        elif opcode == Opcode.PEER_STATUS:
            status = self._gossip.heard(node_id, body, self.now)
            if status.time is not None:
                self.time.heard(node_id, status.time, status.clocks)
        elif opcode == Opcode.SNAPSHOT_ASK:
            if not self.alarm:
                self._snapshots.asked(node_id, body)
        elif opcode == Opcode.SNAPSHOT_CHUNK:
            self._fetch.heard_chunk(node_id, code, body)
        elif opcode == Opcode.ADMIN:
            self._admin.take(node_id, request_id, body, self.now, stamp=code)
        elif opcode == Opcode.ADMIN_REPLY:
            self._admin.answered(node_id, request_id, code, body)
        else:
            raise ValueError(f"a peer has no business with opcode {opcode:#x}")
        self._wake()

    def hear_hello(self, node_id: str, disk: int, address: str) -> tuple[int, str]:
        """Answer a node that wants to link to this one: OK, or why not, as a `Status` and a text for its operator."""
        return self._members.hear_hello(node_id, disk, address)

    def refused_by(self, node_id: str, status: int, text: str) -> None:
        """Take a node's refusal to let this one link to it."""
        self._members.refused_by(node_id, status, text)
        self._wake()

    def _removed(self, text: str) -> None:
        self._admin.removed()
        self._on_removed(text)

    def peer_lost(self, node_id: str) -> None:
        """The link to a peer broke: what was sent on it may or may not have arrived."""
        self.raft.unreachable(node_id)
        self._writes.peer_lost(node_id)
        self._admin.peer_lost(node_id)
        self._fetch.lost(node_id)
        self._wake()

    def peer_linked(self, node_id: str, disk: int) -> bool:
        """The link to a peer is up: send it this node's status. False if it is not the member: drop the link."""
        if not self._members.linked(node_id, disk):
            return False
        self._gossip.tell_soon()
        self._wake()
        return True

    def admin(self, request: Request, deliver: DeliverAdmin) -> None:
        """Ask for other members or another leader; see `node.admin`. Any node can be asked."""
        self._admin.ask(request, deliver, self.now)
        self._wake()

    def campaign(self) -> None:
        """Ask for votes without waiting for an election timeout."""
        self.raft.campaign()
        self._wake()

    @property
    def addresses(self) -> Addresses:
        """The nodes to reach, each with its possible addresses."""
        return self._members.addresses

    def removed_disks(self) -> tuple[int, ...]:
        """The data directories of nodes that were removed for good: their links have to be closed."""
        return self._members.applied.removed

    def drain(self, done: Callable[[], None]) -> None:
        """Hand leadership over before a clean stop, which saves an election timeout. `done` is called once."""
        self._eligibility.drain(done, self.now)

    def stop(self) -> None:
        """Answer every request that still waits, because this node stops."""
        self.ingress.refuse_writes = self.ingress.refuse_reads = Status.SHUTTING_DOWN
        self._take_requests()
        self._writes.end()
        self._admin.end()
        self._reads.refuse_all(Status.SHUTTING_DOWN)
        self.watches.close()
        while self.outbox.flush():
            continue
        self.transport.flush()

    # -- the turn ----------------------------------------------------------------------------------------------------

    def pump(self) -> None:
        """Carry out what was requested and decided since the last turn; if it is much, a part in each turn."""
        self.ingress.reset_wake()
        raft = self.raft
        self._staleness.look()
        self._persistence.release()
        self._refusals.follow_alarm()
        if not self.gathering.goes_on(self.now):
            self._take_requests()
        if self._applying.committed:
            self._applying.go_on()
        self._reads.start(self.now)
        while raft.has_ready():
            ready = raft.take_ready()
            self._carry_out(ready)
            self._reads.serve()
            self._reads.start(self.now)
            if ready.full:      # the rest in the next turn: heartbeats that came meanwhile are answered in between
                self._wake()
                break
        self._reads.serve_by_lease(self.now)
        if installing := self._installation.busy:
            self._installation.go_on()
        self._staleness.publish()
        self.transport.flush()      # what others wait for leaves before this node looks after itself
        go_on = self.outbox.flush()
        if self._checkpoint_due and not installing and raft.log.durable_index >= raft.applied_index:
            # Only then: the store must never be ahead of this node's own log.
            self._checkpoint_due = False
            self.machine.start_checkpoint()
        self._admin.progressed()
        self.watches.advance()
        self._tell()
        go_on = self.time.end_what_is_due() or self.watches.behind or go_on
        go_on = self._persistence.listen() or go_on
        go_on = self.outbox.flush() or go_on
        if self.gathering.review(self.now) or go_on:
            self._wake()
        self.transport.flush()

    def _carry_out(self, ready: Ready) -> None:
        """Do what Raft has decided. The order is what makes it safe: `raft.ready` gives the reasons."""
        segments = ready.segments
        if ready.membership is not None:
            self._members.changed()
        if ready.hard_state is not None or segments:
            self._last_ticket = self.log.append(ready.hard_state, segments)
        self._sending.send(ready.send_now)
        if ready.send_after_persist or segments:
            self._persistence.hold(self._last_ticket, ready.send_after_persist, segments, self.now)
            self._persistence.release()
        if ready.committed:
            self._applying.take(ready.committed)
        for state in ready.reads:
            self._reads.confirmed(state.context, state.index)
        for context in ready.reads_failed:
            self._reads.failed(context)
        if ready.leadership is not None:
            self.leadership = ready.leadership
            self._writes.leadership_changed()
        if ready.snapshot_wanted and not self._installation.busy:
            others = [peer for peer in self.raft.peers if peer != self.raft.leader]
            self._fetch.want(ready.snapshot_wanted, self.raft.leader, others)

    def _take_requests(self) -> None:
        if (taken := self.ingress.take_writes()) is not None:
            batch, waiters = taken
            self._writes.take(batch, waiters, self.now)
            self.gathering.proposed(batch.count, self.now)
        if (early := self.ingress.take_deferred_writes()) is not None:
            batch, waiters, version = early
            self._writes.take(batch, waiters, self.now, version)

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def _fetched(self, snapshot: SnapshotInfo) -> None:
        self._installation.fetched(snapshot)
        self._wake()

    def _membership_committed(self) -> None:
        self._members.committed(Membership.decode(self.machine.membership))
        self._writes.version = self.time.version = self.ingress.protocol_version = self.versions.cluster
        self._notes.go_on(self.now)

    def _installed(self) -> None:
        """Log, store and Raft are at a snapshot."""
        self._audit.forget()
        self.time.applied(self.machine.applied_term)
        self.watches.restart()
        self._membership_committed()
        self.guard.changed()
        self._wake()

    def distrust(self, why: str) -> None:
        """The store is damaged: serve nothing until a snapshot takes its place."""
        self._audit.accuse(why)
        self._wake()

    # -- what others may know ----------------------------------------------------------------------------------------

    def status(self) -> NodeStatus:
        """Everything that is shown about this node. It is made for people and monitoring, not for each request."""
        return self._status.make(self.now)

    @property
    def alarm(self) -> str:
        """Why this node serves nothing: its state differs from the others'. Empty when all is well."""
        return self._audit.alarm

    @property
    def leader(self) -> str:
        """Who leads, as far as is known here; empty while nobody does."""
        return self.raft.leader

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed."""
        return self.raft.commit_index

    @property
    def leases(self) -> Leases:
        """What ends some time, as of what is applied."""
        return self.machine.table.leases

    def member(self, node_id: str) -> Member | None:
        """The member of that id, by the membership in force."""
        return self.raft.membership.get(node_id)

    def entries(self, first: int, limit_bytes: int, limit: int) -> list[Segment]:
        """A part of the log from entry `first` on, for people to read."""
        return self.raft.log.slice(first, limit_bytes, limit)

    def _tell(self) -> None:
        if self._gossip.is_due(self.now):
            room = not self._refusals.lacks_space
            time, clocks = self.time.told(), self.time.read_clocks()
            self._gossip.tell(self.now, disks=self._members.disks, room=room, time=time, clocks=clocks)
