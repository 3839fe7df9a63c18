"""A simulated machine: its disk and its clock outlive the processes that run on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fastkv.node.interfaces import MemoryLagRecord
from fastkv.raft import LEADER, Membership
from tests.sim import real_log
from tests.sim.clients import Deliver
from tests.sim.events import MS
from tests.sim.memory_log import MemoryDisk
from tests.sim.memory_store import StoredState
from tests.sim.process import Process

if TYPE_CHECKING:
    from tests.sim.world import World


BEGIN_MS = 1_800_000_000_000
"""When a run begins, in milliseconds since 1970."""
WALL_ERROR_MS = 5


class Machine:
    """Where one node lives. `process` is None while it is down."""

    def __init__(self, world: World, node_id: str, *, bootstrap: bool = False) -> None:
        self.world = world
        self.node_id = node_id
        self.address = world.new_address(node_id)
        self.bootstrap = bootstrap
        self.retired = False
        """It is not to be started again."""
        self.expelled = False
        """Its node was removed from the cluster: nobody will talk to one with its disk."""
        self.lost = False
        """Its disk is gone, and with it all that its node had acknowledged: it is no member any more."""
        self.disk = MemoryDisk()
        self.disks = [self.disk]
        """All that this node has ever had; the last one is in use."""
        self.disk_number = world.events.rng.getrandbits(63) | 1
        self.stored = StoredState()
        self.lag_record = MemoryLagRecord()
        self.process: Process | None = None
        self.stall_until = 0
        """No sync ends before this time."""
        self._clock_ns = 0
        self._clock_set_at = 0
        self.clock_rate = 1.0
        self.drift()
        self.wall_ahead_ms = 0
        self.set_wall_clock()

    @property
    def leads(self) -> bool:
        """Whether its node takes itself for the leader."""
        return self.process is not None and self.process.raft.role == LEADER

    @property
    def term(self) -> int:
        """The term that its node is in; 0 while it is down."""
        return 0 if self.process is None else self.process.raft.term

    @property
    def version(self) -> int:
        """The version of the protocol that its node knows the cluster to speak; 0 while it is down."""
        return 0 if self.process is None else self.process.node.versions.cluster

    # -- the clock -----------------------------------------------------------------------------------------------------

    def now_ns(self) -> int:
        """What this machine's monotonic clock says."""
        return self._clock_ns + int((self.world.events.now - self._clock_set_at) * self.clock_rate * 1000)

    def wall_ms(self) -> int:
        """What its wall clock says."""
        return BEGIN_MS + self.world.events.now // MS + self.wall_ahead_ms

    def set_wall_clock(self) -> None:
        """Have it right again, as nearly as time servers do."""
        self.wall_ahead_ms = self.world.events.between(-WALL_ERROR_MS, WALL_ERROR_MS)

    def drift(self) -> None:
        """From now on the clock runs at another rate, within what the plan allows."""
        self._clock_ns, self._clock_set_at = self.now_ns(), self.world.events.now
        slowest, fastest = self.world.plan.clock_rates
        self.clock_rate = slowest + self.world.events.rng.random() * (fastest - slowest)

    # -- life ----------------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """A process begins on what the disk has."""
        assert self.process is None
        self.process = Process(self)
        self.process.start()

    def crash(self) -> None:
        """Power off: the disk keeps what was synced, and a random part of what was not."""
        assert self.process is not None
        self.process.alive = False
        self.process = None
        self.world.network.unplug(self.node_id)
        self.stored.crash()
        if self.world.real_logs is None:
            self.disk.crash(self.world.events.rng)
        else:
            real_log.crash(self.disk, self.world.events.rng, self.world.real_logs)

    def stop(self) -> None:
        """A clean end: what was written is made durable."""
        process = self.process
        assert process is not None
        process.node.stop()
        process.log.close()
        process.alive = False
        self.process = None
        self.world.network.unplug(self.node_id)

    def wipe(self) -> None:
        """The disk is lost; the machine gets a new one. It is down."""
        assert self.process is None
        self.lost = True
        self.disk = MemoryDisk()
        self.disks.append(self.disk)
        self.disk_number = self.world.events.rng.getrandbits(63) | 1
        self.stored = StoredState()
        self.lag_record = MemoryLagRecord()

    def reject_bootstrap(self) -> None:
        """Its node has heard that it is none of the founders; that is put down on the disk."""
        self.bootstrap = False

    @property
    def first_membership(self) -> Membership:
        """What its configuration says while its disk says nothing."""
        return self.world.initial_members if self.bootstrap else Membership()

    def fsync_us(self) -> int:
        """How long a sync takes that begins now."""
        world = self.world
        usual = world.events.between(world.plan.fsync_us // 5, world.plan.fsync_us) + world.slow_disk_us
        return max(usual, self.stall_until - world.events.now, self._busy_for_us())

    def _busy_for_us(self) -> int:
        """What is left of a burst in which the disk is somebody else's; each machine has its own beat."""
        burst_us = self.world.burst_us
        if not burst_us:
            return 0
        return burst_us - (self.world.events.now + self.disk_number) % (3 * burst_us)

    def submit(self, opcode: int, body: bytes, deliver: Deliver) -> bool:
        """The front door; False while the machine is off."""
        if self.process is None:
            return False
        self.process.ask(opcode, body, deliver)
        return True
