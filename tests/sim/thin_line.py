"""Two sites in the simulator, joined by a line of 16 Mbit/s that all connections between them share fairly."""

from collections import Counter, deque
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.server.links.peer_link import is_urgent
from tests.sim.events import MS, Events
from tests.sim.final_checks import check_states, replayed
from tests.sim.loop import deterministic
from tests.sim.machine import Machine
from tests.sim.network import Host, Network
from tests.sim.plan import NO_FEATURES, draw
from tests.sim.world import World

LINE_BYTES_PER_S = 2_000_000
PACKET_BYTES = 32_000
VALUE_BYTES = 56_000
WINDOW_BYTES = 1 << 20
SETTINGS: dict[str, Any] = {
    "election_ticks": 10, "heartbeat_ticks": 3, "clock_rates": (1.0, 1.0), "detours": 0, "max_disk_lag_ticks": 20,
    "max_append_bytes": WINDOW_BYTES // 8, "max_append_entries": 128, "max_inflight_bytes": WINDOW_BYTES,
    "max_uncommitted_bytes": 1 << 26, "waiting_limit_bytes": 1 << 26, "log_memory_bytes": 1 << 20,
    "checkpoint_log_bytes": 1 << 20, "checkpoint_age_ticks": 100, "snapshot_log_bytes": 1 << 30,
    "snapshot_chunk_bytes": 1 << 16, "sites": ("a",), "site_delay_us": 10 * MS,
}  # fmt: skip


class Line(Network):
    """Only the direction from site a to site b is limited. `crossed` counts its bytes by opcode."""

    def __init__(self, events: Events) -> None:
        super().__init__(events)
        self.crossed: Counter[int] = Counter()
        self.bytes_per_s = LINE_BYTES_PER_S
        self._connections: dict[tuple[str, str, bool], deque[list[Any]]] = {}

    def send(self, sender: str, receiver: str, host: Host, frame: bytes) -> None:
        if (self.sites[sender], self.sites[receiver]) != ("a", "b"):
            super().send(sender, receiver, host, frame)
            return
        if not self._connections:
            self._events.after(0, self._transmit)
        queued = [len(frame), self._hosts[sender], host, frame]
        self._connections.setdefault((sender, receiver, is_urgent(frame)), deque()).append(queued)

    def _transmit(self) -> None:
        """Send a packet of each connection."""
        nbytes = 0
        for key, frames in list(self._connections.items()):
            room = PACKET_BYTES
            while frames and room:
                left, source, target, frame = frames[0]
                is_lost = not source.alive or not target.alive or self._drops(*key[:2])
                sent = 0 if is_lost else min(left, room)
                self.crossed[frame[4]] += sent
                frames[0][0], room, nbytes = left - sent, room - sent, nbytes + sent
                if is_lost or sent == left:
                    frames.popleft()
                if sent == left:
                    self._events.after(self._duration_us(nbytes), super().send, *key[:2], target, frame)
        self._events.after(self._duration_us(nbytes), self._continue)

    def _duration_us(self, nbytes: int) -> int:
        return nbytes * 1000 * MS // self.bytes_per_s

    def _continue(self) -> None:
        self._connections = {key: frames for key, frames in self._connections.items() if frames}
        if self._connections:
            self._transmit()


class ThinLine(World):
    """Site a is active, and its leader gets writes at `load` times the line's rate. Site b has no members yet."""

    def __init__(self, seed: int, **overrides: Any) -> None:
        super().__init__(seed, plan=replace(draw(seed, NO_FEATURES), **SETTINGS | overrides))
        sites, self.network = self.network.sites, Line(self.events)
        self.network.sites, self.network.site_delay_us = sites, self.plan.site_delay_us
        self.a, self.b = list(self.machines.values()), []
        self.load = 0.7
        self.keys = 20
        self._writes = 0

    @contextmanager
    def running(self):
        """Start, and finally check that all nodes have the state that the log gives."""
        with deterministic(self.seed), self.cleanups:
            for machine in self.a:
                machine.start()
            self.wait(self.leader, "a leader")
            self._write()
            yield self
            self.load = 0
            self.settle()
            check_states(self, replayed(self))

    def _write(self) -> None:
        self.events.after(int(VALUE_BYTES * 1000 * MS / LINE_BYTES_PER_S / (self.load or 1)), self._write)
        if self.load and (leader := self.leader()) is not None:
            self._writes += 1
            body = encode_command(Kind.ENTRY_PUT, b"k%d" % (self._writes % self.keys), bytes(VALUE_BYTES))
            leader.submit(Opcode.PUT, body, lambda *response: None)

    def pass_time(self, seconds: float) -> None:
        self.events.run(self.events.now + round(seconds * 1000 * MS))

    def wait(self, happened: Callable[[], object], what: str) -> None:
        for _ in range(1200):
            if happened():
                return
            self.pass_time(0.05)
        raise AssertionError(f"seed {self.seed}: timed out waiting for {what}")

    def admin(self, **request: Any) -> None:
        """Repeat a request until it has succeeded."""
        statuses: list[int] = []

        def succeeded() -> bool:
            if Status.OK not in statuses and (leader := self.leader()) is not None:
                leader.process.admin(request, lambda status, _: statuses.append(status))
                self.wait(lambda: statuses, str(request))
            return statuses.pop() == Status.OK if statuses else False

        self.wait(succeeded, str(request))

    def add_learner(self) -> Machine:
        node_id = self.new_id()
        self.network.sites[node_id] = "b"
        self.b.append(machine := self.add_machine(node_id))
        self.admin(do="add", id=node_id, raft=machine.address, http=machine.address, site="b")
        return machine

    def add_site(self) -> None:
        for _ in range(3):
            self.add_learner()

    def set_line(self, *, is_up: bool) -> None:
        self.network.has_link_between_sites = is_up
        for own, others in () if is_up else ((self.a, self.b), (self.b, self.a)):
            for machine in own:
                for other in others if machine.process is not None else ():
                    machine.process.lost(other.node_id)

    def outage(self, seconds: float) -> None:
        self.set_line(is_up=False)
        self.pass_time(seconds)
        self.set_line(is_up=True)

    def wait_until_caught_up(self) -> None:
        """Wait until each running learner lacks less than the writes of a quarter of a second."""

        def has_caught_up() -> bool:
            applied = [each.process.raft.applied_index for each in self.b if each.process is not None]
            return min(applied) > self.oracle.committed - LINE_BYTES_PER_S * self.load / 4 / VALUE_BYTES

        self.wait(has_caught_up, "site b to catch up")

    @property
    def entry_bytes(self) -> int:
        """The bytes of entries that have crossed the line."""
        return self.network.crossed[Opcode.APPEND] + self.network.crossed[Opcode.RELAY]

    @property
    def snapshot_bytes(self) -> int:
        return self.network.crossed[Opcode.SNAPSHOT_CHUNK]

    @property
    def committed_bytes(self) -> int:
        return sum(len(entry.body) for _, entry in self.oracle.applied)
