"""One process of a node: the production Raft, state machine and node, driven by a simulated event loop.

A crash ends the process, and a restart creates a new one. While it is paused (SIGSTOP, or a swapping machine), time
passes and frames and requests queue up. When it resumes, it handles them in a burst and sees its clock jump.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from fastkv._core.codes import Kind, Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv._core.frontend.replies import CallbackSink
from fastkv._core.log.command import decode_command
from fastkv.config.settings import Limits
from fastkv.model.sites import timeline_of
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.watches import Watch, WatchCallback, WatchFilter
from fastkv.raft import LEADER
from fastkv.server.links.busy_signal import BUSY_FRAME
from fastkv.server.listeners import create_channels
from fastkv.server.ticker import Ticker
from tests.sim.builder import build_node, build_redis_server
from tests.sim.clients import Deliver
from tests.sim.durability import check_commit
from tests.sim.events import MS
from tests.sim.links import Links
from tests.sim.loop import Loop
from tests.sim.oracle import Violation
from tests.sim.sleep_checks import SleepChecker

if TYPE_CHECKING:
    from tests.sim.machine import Machine


class DiskFailed(OSError):
    """The simulated disk has failed. The process must exit without sending anything more."""


class Process:
    """The event loop of one process. `alive` is True until it exits."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.world = machine.world
        self.node_id = machine.node_id
        self.alive = True
        self.paused = False
        self.draining = False
        self._missed: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._reader = FrameReader(1 << 26)
        self._iteration_pending = False
        self._syncing = False
        self._finishing = self._working = False
        self.links, self.loop = Links(self), Loop(self)
        self.ticker = Ticker(
            self.loop, self.world.plan.tick_us / 1e6, self._tick, max_catch_up=self.world.plan.heartbeat_ticks,
            idle_ticks=lambda: self.node.idle.sleep_ticks(),
        )  # fmt: skip
        self.channels = create_channels(self, Limits())
        parts = build_node(self, on_removed=self._removed)
        self.store, self.state, self.log, self.raft, self.node = (
            parts.store, parts.state, parts.log, parts.raft, parts.node
        )  # fmt: skip
        self.node.ingress.session_limit = self.world.plan.session_limit or 1
        self._committed = self.raft.commit_index
        self._applied = -1
        self._sleep = SleepChecker(self)
        self._knows_time = False
        self.flushed_term = self.node.raft.term
        """The term at the end of the last iteration."""
        self._missed_term, self._missed_index = max(self.world.oracle.leaders, default=0), self.world.oracle.committed
        self.sink = CallbackSink(self.node.outbox, _raise)

    def start(self) -> None:
        """Connect to the network and start ticking."""
        self.world.network.plug_in(self.node_id, self)
        members = self.raft.membership.members
        self.links.reach({member.node_id: (member.raft,) for member in members if member.node_id != self.node_id})
        self.ticker.start()
        self.run_soon()
        self.world.cleanups.callback(self._release)
        if self.world.plan.applications:
            self._dispatch(self._start_redis_server)

    def _release(self) -> None:
        """End what is pending after a run. Waiters and fibers hide their cycles from the garbage collector."""
        if not self.alive or self.world.plan.applications:
            self.alive = False
            asyncio._set_running_loop(self.loop)
            self.state.close()
            self.node.stop()
            self.loop.close()
        self.node.ingress.take_reads()
        self.node.commands.ingress.begin_iteration()        # drops the last batches, which have waiters too

    def while_alive(self, callback: Callable[..., None]) -> Callable[..., None]:
        """Return a callback that does nothing once the process has ended."""
        return lambda *arguments: callback(*arguments) if self.alive else None

    def _start_redis_server(self) -> None:
        self.service, self.redis = build_redis_server(self)

    # -- inputs --------------------------------------------------------------------------------------------------------

    def receive(self, sender: str, frame: bytes) -> None:
        """Handle a frame from a peer."""
        self._dispatch(self._receive, sender, frame)

    def _receive(self, sender: str, frame: bytes) -> None:
        for opcode, _, code, request_id, body in self._reader.feed(frame):
            if opcode == Opcode.PEER_REQUEST:
                self.service.peers.receive_request(sender, code, request_id, body)
            elif opcode == Opcode.PEER_REPLY:
                self.service.peers.receive_reply(sender, code, request_id, body)
            else:
                is_alone = self.world.events.chance(0.8)
                handle_frame(self.node, sender, opcode, code, request_id, body, is_alone)

    def lost(self, peer: str) -> None:
        """Report that the link to a peer broke."""
        self._dispatch(self.links.broke, peer)

    def ask(self, opcode: int, body: bytes, deliver: Deliver, caller: object = None, db: int = 0) -> None:
        """Submit a client request."""
        self._dispatch(self._ask, opcode, body, self.while_alive(deliver), caller, db)

    def _ask(self, opcode: int, body: bytes, deliver: Deliver, caller: object, db: int) -> None:
        ingress = self.node.ingress
        sink = self.sink if caller is None else CallbackSink(self.node.outbox, _raise, caller)
        if opcode == Opcode.ADVANCE_REVISION:       # it has no frame
            command = decode_command(Kind.ENTRY_ADVANCE_REVISION, body)
            ingress.submit(sink, sink.expect(deliver), opcode, b"", command.value, session=command.session)
        else:
            ingress.submit_frame(sink, sink.expect(deliver), opcode, body, db)
        ingress.request_wake()

    def watch(
        self, wanted: WatchFilter, after: int | None, notify: WatchCallback, unread: Callable[[], int]
    ) -> Callable[[], None]:
        """Open a watch once a read round confirms the state, as a server does. Return a function that cancels it."""
        watches: list[Watch | None] = []
        ended, notify = False, self.while_alive(notify)

        def begin() -> None:
            if not ended:
                watches.append(self.node.watches.open(wanted, after, notify, unread))

        def refuse(status: int) -> None:
            if not ended:
                notify(status, 0, b"")

        def end() -> None:
            nonlocal ended
            ended = True
            for watch in watches:
                if watch is not None:
                    self.node.watches.cancel(watch)

        self._dispatch(self.node.ingress.add_read_task, begin, refuse)
        return end

    def admin(self, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        """Submit an admin request."""
        self._dispatch(self.node.admin, request, self.while_alive(deliver))

    def drain(self) -> None:
        """Begin a clean stop: transfer leadership, answer the pending requests, then exit."""
        if not self.draining:
            self.draining = True
            self._dispatch(self.node.drain, self._drained)

    def _drained(self) -> None:
        self._finish(20)

    def _finish(self, polls: int) -> None:
        if self.node.idle.busy and polls:
            self.later(self.world.plan.tick_us, self._finish, polls - 1)
        else:
            self.later(1, self.world.stop_process, self.machine)

    def _removed(self, text: str) -> None:
        self.later(1, self.world.retire_machine, self.machine, text)

    def pause(self) -> None:
        """Suspend the process without its knowledge."""
        self.paused = True

    def signal_busy(self) -> None:
        """Send BUSY to all peers until the pause ends, as the threads of a stalled server do."""
        if self.alive and self.paused:
            for peer in self.links.reached:
                self.links.send(peer, BUSY_FRAME)
            self.world.events.after(self.world.plan.election_us // 4, self.signal_busy)

    def resume(self) -> None:
        """Resume, and handle everything that arrived during the pause."""
        self.paused = False
        missed, self._missed = self._missed, []
        if self.world.events.chance(0.5):       # expired timers run before the input
            missed.sort(key=lambda item: item[0] != self._tick)
        for action, arguments in missed:
            self._dispatch(action, *arguments)

    def fail_disk(self) -> None:
        """Fail the in-flight write or sync. The process exits at its next access to the log."""
        self.log.fail(DiskFailed("the simulated disk has failed"))

    # -- the simulated event loop --------------------------------------------------------------------------------------

    def later(self, delay: int, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an action. It is dropped if the process has exited, and deferred while the process is paused."""
        self.world.events.after(delay, self._dispatch, action, *arguments)

    def _dispatch(self, action: Callable[..., None], *arguments: Any) -> None:
        if not self.alive:
            return
        if self.paused:
            self._missed.append((action, arguments))
            return
        if self.state.is_pinned:
            self.world.oracle.resumed_at.setdefault((self.node_id, self.node.time.now_ms), self.world.events.now)
        else:
            self.world.oracle.executing_since[self.node_id] = self.world.events.now
        if needs_loop := self.world.plan.applications:      # switching is slow
            asyncio._set_running_loop(self.loop)
        try:
            action(*arguments)
        except DiskFailed:
            self.world.exit_process(self.machine, "its disk failed")
        finally:
            if needs_loop:
                asyncio._set_running_loop(None)
        self._note_proposals()
        if self.alive:
            self._check()
            self._run_threads()

    def run_soon(self) -> None:
        """Schedule an iteration of the node."""
        if not self._iteration_pending:
            self._iteration_pending = True
            delay = 1 + int(self.world.events.rng.random() * self.world.plan.iteration_us)
            self.later(delay, self._run_iteration)

    def run_now(self) -> None:
        """Run an iteration, unless one is scheduled."""
        if not self._iteration_pending:
            self._iteration_pending = True
            self._run_iteration()

    def _run_iteration(self) -> None:
        self.ticker.count()
        self._iteration_pending = False
        try:
            self.node.run_iteration()
            self.flushed_term = self.raft.term
        finally:        # the disk may fail after a batch was sent
            self.world.batches.observe(self)
        self.ticker.reschedule()

    def _run_threads(self) -> None:
        """Start the work that the log and the store have queued."""
        if not self._syncing:
            self._sync()
        if self.store.jobs and not self._working:
            self._working = True
            self.later(self.world.events.between(1 * MS, 20 * MS), self._work)
        if self.store.pending and not self._finishing:
            self._finishing = True
            self.later(self.world.events.between(1 * MS, 50 * MS), self._finish_checkpoint)

    def _sync(self) -> None:
        """Simulate the log's writer thread: one sync at a time, which covers everything written before it began."""
        ticket = self.log.submitted_ticket
        self._syncing = ticket > self.log.durable_ticket
        if self._syncing:
            self.later(self.machine.fsync_us(), self._synced, ticket)

    def _synced(self, ticket: int) -> None:
        self.log.complete(ticket)
        self._sync()
        if self.log.take_signal():
            self.node.durable()

    def _work(self) -> None:
        """Complete one background job of the store, such as creating or verifying a snapshot."""
        self._working = False
        self.store.step()

    def _finish_checkpoint(self) -> None:
        self._finishing = False
        self.store.complete()

    def _tick(self, passed: int) -> None:
        self.node.tick(passed)
        self._note_wall_clock_init()

    # -- invariants ----------------------------------------------------------------------------------------------------

    def _check(self) -> None:
        raft, oracle = self.raft, self.world.oracle
        if raft.role == LEADER and oracle.on_leader(self.node_id, raft.term, raft.log):
            self.world.note(f"{self.node_id} leads term {raft.term}")
        index = raft.commit_index
        if index != self._committed:
            if index < self._committed:
                raise Violation(f"{self.node_id}'s commit index goes back from {self._committed} to {index}")
            self._committed = index
            if not raft.is_superseded:
                oracle.on_commit(index, raft.term)
            if raft.role == LEADER:
                check_commit(self, index)
                self._check_leases()
        if raft.applied_index != self._applied:
            self._applied = raft.applied_index
            oracle.check_state_hash(self.node_id, self._applied, self.state.state_hash)
        self.node.parts.check_invariants(thorough=True)
        if not self._iteration_pending:
            self._sleep.check()
        self._note_wall_clock_init()
        is_later = self._missed_term <= raft.term and timeline_of(raft.term) == timeline_of(self._missed_term)
        # A relay can pass on a message that is older than this process.
        is_direct = raft.leader not in self.node.parts.sites.remote_peers
        has_missed = raft.applied_index < self._missed_index and is_later and is_direct
        if has_missed and self.node.parts.readiness.check().is_caught_up:
            raise Violation(f"{self.node_id} is ready without entry {self._missed_index}, which precedes its start")
        if self.node.alarm:
            raise Violation(f"{self.node_id} raises an alarm: {self.node.alarm}")

    def _check_leases(self) -> None:
        """Check that no earlier leader would serve a lease read, which would miss what this one has committed."""
        for other in self.world.machines.values():
            is_earlier = 0 < other.term < self.raft.term and timeline_of(other.term) == timeline_of(self.raft.term)
            if is_earlier and other.process.raft.has_leader_lease(other.now_ns()):
                raise Violation(f"{other.node_id} still has a lease, and {self.node_id} commits in a later term")

    def _note_proposals(self) -> None:
        """Report the proposals that wait for the next iteration; the log store reports the others."""
        for segment in self.raft.next_ready.segments:
            self.world.oracle.on_propose(self.node_id, segment)

    def _note_wall_clock_init(self) -> None:
        if not self._knows_time and self.node.time.known:
            self._knows_time = True
            if self.node.time.can_propose:
                self.world.oracle.wall_clock_inits.append(self.world.events.now)


def _raise(error: BaseException) -> None:
    raise error
