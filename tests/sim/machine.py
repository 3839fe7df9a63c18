"""A simulated machine: its disk and its clock outlive the processes that run on it."""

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
"""The wall clock time at the start of a run, in milliseconds since 1970."""
WALL_ERROR_MS = 5


class Machine:
    """The host of one node. `process` is None while it is down."""

    def __init__(self, world: World, node_id: str, *, bootstrap: bool = False) -> None:
        self.world = world
        self.node_id = node_id
        self.address = world.new_address(node_id)
        sites = world.network.sites
        self.site = sites.setdefault(node_id, world.plan.sites[len(sites) % len(world.plan.sites)])
        self.bootstrap = bootstrap
        self.retired = False
        """Whether it must not be started again."""
        self.expelled = False
        """Whether its node was removed from the cluster, so that all peers reject its disk."""
        self.lost = False
        """Whether its disk is lost with everything that its node acknowledged, so that it is no longer a member."""
        self.disk = MemoryDisk()
        self.disks = [self.disk]
        """Every disk that this node has had; the last one is in use."""
        self.disk_number = world.events.rng.getrandbits(63) | 1
        self.stored = StoredState()
        self.lag_record = MemoryLagRecord()
        self.process: Process | None = None
        self.stall_until = 0
        """No sync completes before this time."""
        self._clock_ns = 0
        self._clock_set_at = 0
        self.clock_rate = 1.0
        self.drift()
        self.wall_ahead_ms = 0
        self.set_wall_clock()

    @property
    def leads(self) -> bool:
        """Whether its node considers itself the leader."""
        return self.process is not None and self.process.raft.role == LEADER

    @property
    def term(self) -> int:
        """The node's current term; 0 while it is down."""
        return 0 if self.process is None else self.process.raft.term

    @property
    def version(self) -> int:
        """The cluster's protocol version as this node knows it; 0 while it is down."""
        return 0 if self.process is None else self.process.node.versions.cluster

    # -- the clock -----------------------------------------------------------------------------------------------------

    def now_ns(self) -> int:
        """Read this machine's monotonic clock."""
        return self._clock_ns + int((self.world.events.now - self._clock_set_at) * self.clock_rate * 1000)

    def wall_ms(self) -> int:
        """Read this machine's wall clock."""
        return BEGIN_MS + self.world.events.now // MS + self.world.wall_step_ms + self.wall_ahead_ms

    def set_wall_clock(self) -> None:
        """Correct the wall clock, with an error like that of NTP."""
        self.wall_ahead_ms = self.world.events.between(-WALL_ERROR_MS, WALL_ERROR_MS)

    def drift(self) -> None:
        """Change the clock's rate to a random one within the plan's bounds."""
        self._clock_ns, self._clock_set_at = self.now_ns(), self.world.events.now
        slowest, fastest = self.world.plan.clock_rates
        self.clock_rate = slowest + self.world.events.rng.random() * (fastest - slowest)

    # -- lifecycle -----------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start a process from the contents of the disk."""
        assert self.process is None
        self.process = Process(self)
        self.process.start()

    def crash(self) -> None:
        """Cut the power: the disk keeps what was synced and a random part of the rest."""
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
        """Stop cleanly, making all writes durable."""
        process = self.process
        assert process is not None
        process.node.stop()
        process.log.close()
        process.alive = False
        self.process = None
        self.world.network.unplug(self.node_id)

    def wipe(self) -> None:
        """Replace the disk with an empty one. The machine must be down."""
        assert self.process is None
        self.lost = True
        self.empty()
        self.disk_number = self.world.events.rng.getrandbits(63) | 1
        self.lag_record = MemoryLagRecord()

    def empty(self) -> None:
        """Remove the log and the store."""
        self.disk = MemoryDisk()
        self.disks.append(self.disk)
        self.stored = StoredState()

    def reject_bootstrap(self) -> None:
        """Record durably that the cluster has rejected this node as an initial member."""
        self.bootstrap = False

    @property
    def first_membership(self) -> Membership:
        """The configured membership, which applies while the disk holds none."""
        return self.world.initial_members if self.bootstrap else Membership()

    def fsync_us(self) -> int:
        """Return the duration of a sync that starts now."""
        world = self.world
        usual = world.events.between(world.plan.fsync_us // 5, world.plan.fsync_us) + world.slow_disk_us
        return max(usual, self.stall_until - world.events.now, self._busy_for_us())

    def _busy_for_us(self) -> int:
        """Return the rest of the period in which other users keep the disk busy. Each machine has its own phase."""
        burst_us = self.world.burst_us
        if not burst_us:
            return 0
        return burst_us - (self.world.events.now + self.disk_number) % (3 * burst_us)

    def submit(self, opcode: int, body: bytes, deliver: Deliver, db: int = 0) -> bool:
        """Submit a client request. Return False if the machine is down."""
        if self.process is None:
            return False
        self.process.ask(opcode, body, deliver, db=db)
        return True
