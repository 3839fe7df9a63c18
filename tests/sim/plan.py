"""The plan that a seed draws before a run: the features, the cluster's settings, the workload and the kinds of faults.

Seeds differ in kind, not only in detail: one has fast disks, reordering links and 160 clients; the next has one entry
per message, widely drifting clocks and only crashes. Omitting a fault allows long sequences of the others, so drawing a
subset finds more bugs than always drawing from all ("swarm testing").

Runs are dense: 2,000 operations take one to a few seconds of virtual time, with a fault every tenth of a second.
Timeouts are therefore short too, in proportion to the election timeout.
"""

import random
from dataclasses import dataclass, replace
from enum import Flag, auto
from typing import Any

from fastkv.model.sites import DEFAULT_SITE
from tests.sim.events import MS


class Feature(Flag):
    """What a seed switches on, besides the settings, clients and faults of `Plan`."""

    QUEUES = auto()
    POP_RECOVERY = auto()
    KEEP_ALIVES = auto()
    LONG_REQUESTS = auto()
    DEFRAGMENTATION = auto()
    CLOCK_STEPS = auto()
    MIXED_SETTINGS = auto()
    LONG_FAULTS = auto()
    # These are used by `applications`.
    KEY_TTLS = auto()
    FIELD_TTLS = auto()
    STREAMS = auto()
    SCRIPTS = auto()
    FUNCTIONS = auto()
    TRACKING = auto()
    FLUSHES = auto()
    EVICTION = auto()
    CLIENT_PAUSES = auto()
    PERMISSIONS = auto()
    SENTINELS = auto()


NO_FEATURES = Feature(0)

FAULTS = {
    "crash": 5,
    "crash leader": 3,
    "crash all": 1,
    "pause": 2,
    "pause leader": 3,
    "split": 4,
    "one-way": 3,
    "bridge": 2,
    "scatter": 2,
    "cut off leader": 4,
    "deaf leader": 2,
    "weather": 4,
    "slow disks": 2,
    "stalled disk": 3,
    "full disk": 2,
    "full disks": 1,
    "failing disk": 1,
    "drifting clocks": 1,
    "wrong wall clock": 2,
}
"""The weight of each fault in the plans that include it."""

PROMPT = {"crash", "crash leader", "wrong wall clock", "clock step"}
"""The faults that do not delay messages."""

STALE_STATUSES = "stale statuses"
"""A fault that takes too long for a drawn plan: the followers pause until the leader's last status is old."""

LONG_PAUSES: dict[str, Any] = {
    "faults": ((STALE_STATUSES, 1),),
    "changes": (),
    "clock_rates": (0.999, 1.001),
    "fault_us": (200 * MS, 600 * MS),
    "lasting_us": 600 * MS,
    "think_us": 100 * MS,
    "clients": 5,
    "workers": 10,
    "watchers": 0,
    "extended_keys": False,
    "busy_signals": False,
}
"""Turns a drawn plan into one that exposes errors of the cluster's time: good clocks, long pauses, few requests."""

LONG_PARTITIONS: dict[str, Any] = {
    "faults": (("split", 2), ("cut off leader", 1), ("pause", 1), ("crash", 1)),
    "changes": (),
    "election_ticks": 4,
    "heartbeat_ticks": 1,
    "fault_us": (1000 * MS, 3000 * MS),
    "lasting_us": 3000 * MS,
    "think_us": 100 * MS,
}
"""Faults that last until the leader takes a running node for dead."""

CHANGES = {
    "add": 4,
    "promote": 2,
    "remove": 3,
    "replace": 1,
    "wipe": 1,
    "return": 1,
    "move": 1,
    "transfer": 3,
    "transfer from a leader that is cut off": 4,
    "clean stop": 3,
}
"""The weight of each operator action."""


@dataclass(frozen=True, slots=True)
class Plan:
    """One seed's choices. Times are microseconds of virtual time unless they are ticks."""

    tick_us: int
    election_ticks: int
    heartbeat_ticks: int
    clock_rates: tuple[float, float]
    iteration_us: int
    """The maximum delay between waking a node and running it."""
    wire_us: int
    detours: float
    """The share of frames that later ones overtake. With 0, links preserve order as TCP does."""
    fsync_us: int
    max_disk_lag_ticks: int
    clients: int
    keys: int
    think_us: int
    operations: tuple[tuple[str, int], ...]
    max_append_bytes: int
    max_append_entries: int
    max_inflight_bytes: int
    max_uncommitted_bytes: int
    waiting_limit_bytes: int
    log_memory_bytes: int
    checkpoint_log_bytes: int
    checkpoint_age_ticks: int
    snapshot_log_bytes: int
    snapshot_chunk_bytes: int
    fault_us: tuple[int, int]
    """The range of the interval between faults."""
    lasting_us: int
    """The maximum duration of a fault."""
    faults: tuple[tuple[str, int], ...]

    changes: tuple[tuple[str, int], ...]
    """Operator actions with their weights."""
    change_us: tuple[int, int]
    lease_reads: bool
    session_limit: int
    """The maximum number of sessions; 0 disables them."""
    workers: int
    """The number of clients that use transactions and expiring keys."""
    watchers: int
    watch_unread_bytes: int
    history_bytes: int
    defers_followers: bool
    extended_keys: bool
    """Whether clients, workers and watchers use several databases and long keys."""
    busy_signals: bool
    """Whether a paused process sends BUSY, like one whose event loop is stalled."""
    features: Feature = NO_FEATURES
    applications: int = 0
    redis_clients: int = 0
    blocking_share: float = 0.4
    """The share of the Redis clients' requests that may block."""
    shared_share: float = 0
    """The share of Redis requests on the workers' keys."""
    watching_share: float = 0.3
    lease_revokers: int = 0
    command_slice_bytes: int = 4 << 20
    patience: int = 1
    """A factor for the time that a request may take, and that it may wait for a leader."""
    timeout_factors: tuple[int, ...] = ()
    """If there are any, each process multiplies its election timeout by one of them."""
    sites: tuple[str, ...] = (DEFAULT_SITE,)
    """The machines belong to these in turn."""
    site_delay_us: int = 0
    recovers_pops: bool = True
    """`server.redis_pop_recovery` for the connections to the Redis server."""

    def leader_lease_ns(self, election_ticks: int) -> int:
        """Return the shortest time, by another node's clock, in which a node can count an election timeout."""
        counted = max(0, election_ticks - self.heartbeat_ticks - 1)
        slowest, fastest = self.clock_rates
        return int(counted * self.tick_us * 1000 * slowest / fastest)

    @property
    def clock_drift(self) -> float:
        """The maximum relative difference between the rates of two clocks."""
        slowest, fastest = self.clock_rates
        return 1 - slowest / fastest

    @property
    def prompt(self) -> bool:
        """Whether all messages arrive without extra delay."""
        cuts_links = "transfer from a leader that is cut off" in dict(self.changes)
        return {name for name, _ in self.faults} <= PROMPT and not cuts_links and len(self.sites) == 1

    @property
    def has_wrong_wall_clocks(self) -> bool:
        """Whether the wall clocks may misjudge a downtime."""
        return bool({"wrong wall clock", "clock step"} & dict(self.faults).keys())

    @property
    def keeps_time(self) -> bool:
        """Whether a change of leaders may cost the cluster's time no more than `late_us`."""
        return self.prompt or (set(dict(self.faults)) == {STALE_STATUSES} and not self.changes)

    @property
    def late_us(self) -> int:
        """The maximum delay until a leader's time reaches its successor, if messages are prompt."""
        return 4 * (self.iteration_us + self.wire_us) + self.tick_us

    @property
    def election_us(self) -> int:
        """The smallest election timeout, by an accurate clock."""
        return self.tick_us * self.election_ticks

    def sized_for_keys(self) -> Plan:
        """Scale the byte limits with the requests. Otherwise retries of long keys overload a cluster forever."""
        limits = "max_append_bytes", "max_inflight_bytes", "max_uncommitted_bytes", "waiting_limit_bytes"
        scaled: dict[str, Any] = {name: 20 * getattr(self, name) for name in limits}
        return replace(self, **scaled) if self.extended_keys or self.redis_clients or self.applications else self

    def ticks(self, elections: float) -> int:
        """Convert a duration from election timeouts to ticks."""
        return round(self.election_ticks * elections)


def draw(seed: int, features: Feature | None = None) -> Plan:
    """Return the plan of a seed, with its own features or the given ones. Skipping a fault does not change it."""
    rng = random.Random(f"plan {seed}")
    plan = _draw_settings(rng)
    if features is None:
        share = rng.choice([0.03, 0.3, 0.5, 0.8])
        features = Feature(sum(each.value for each in Feature if rng.random() < share))
        if rng.random() < 0.7:      # it needs real stores, which are slow
            features &= ~Feature.DEFRAGMENTATION
    plan = replace(plan, features=features, applications=8 * (features.value >= Feature.KEY_TTLS.value))
    if features & (Feature.QUEUES | Feature.POP_RECOVERY):
        count = 8 if Feature.POP_RECOVERY in features else rng.choice([8, 30])
        plan = replace(plan, redis_clients=4 if plan.applications else count, shared_share=rng.choice([0, 0.05, 0.3]))
    if plan.applications or plan.redis_clients:
        plan = replace(
            plan, clients=rng.choice([3, 10]), workers=plan.workers // 10, watchers=plan.watchers // 5,
            command_slice_bytes=rng.choice([100, 3000, 4 << 20]), snapshot_chunk_bytes=20 * plan.snapshot_chunk_bytes,
            patience=rng.choice([1, 1, 1, 3]),
        )  # fmt: skip
    if Feature.DEFRAGMENTATION in features:     # the smallest file has some ten pages
        plan = replace(plan, changes=(*plan.changes, ("defragment", 20)), snapshot_chunk_bytes=100_000)
    if Feature.CLOCK_STEPS in features:
        plan = replace(plan, faults=(*plan.faults, ("clock step", 8)))
    if Feature.MIXED_SETTINGS in features:
        plan = replace(plan, timeout_factors=(1, 1, 4))
    if Feature.LONG_FAULTS in features:
        plan = replace(plan, fault_us=(plan.election_us, 6 * plan.fault_us[1]), lasting_us=6 * plan.lasting_us)
    return plan


def _draw_settings(rng: random.Random) -> Plan:
    tick_us = 10 * MS
    election_ticks, heartbeat_ticks = rng.choice([(4, 1), (5, 1), (6, 1), (6, 2), (8, 2), (10, 3)])
    election_us = tick_us * election_ticks
    spread = rng.choice([0.02, 0.1, 0.35])
    faults = [(name, weight) for name, weight in FAULTS.items() if rng.random() < 0.7]
    return Plan(
        tick_us=tick_us,
        election_ticks=election_ticks,
        heartbeat_ticks=heartbeat_ticks,
        clock_rates=(1 - spread, 1 + spread),
        iteration_us=rng.choice([2000, 4000, 6000, 8000]),
        wire_us=rng.choice([200, 400, 800]),
        detours=rng.choice([0, 0, 0.02, 0.1]),
        fsync_us=rng.choice([300, 1000, 3000]),
        max_disk_lag_ticks=2 * election_ticks,
        clients=(clients := rng.choice([90, 120, 160])),
        keys=rng.choice([3, 5, 8]),
        think_us=rng.choice([1, 3, 5]) * MS,
        operations=(
            ("get", rng.choice([2, 5])), ("lease", 1), ("put", 5), ("cas", rng.choice([1, 3])), ("del", 1),
            ("stale", 1),
        ),
        max_append_bytes=rng.choice([300, 4000, 8000, 8000]),
        max_append_entries=rng.choice([3, 32, 64, 128, 128, 128]),
        max_inflight_bytes=rng.choice([1000, 8000]),
        max_uncommitted_bytes=rng.choice([1500, 1 << 16]),
        waiting_limit_bytes=rng.choice([2000, 1 << 16]),
        log_memory_bytes=rng.choice([500, 4000]),
        checkpoint_log_bytes=rng.choice([1000, 4000, 16000]),
        checkpoint_age_ticks=rng.choice([10, 50]),
        snapshot_log_bytes=rng.choice([500, 4000, 1 << 30]),
        snapshot_chunk_bytes=rng.choice([500, 5000]),
        fault_us=(election_us // 10, election_us * rng.choice([2, 3, 4]) // 2),
        lasting_us=election_us * rng.choice([2, 3, 4]) // 4,
        faults=tuple(faults) or tuple(FAULTS.items()),
        changes=tuple((name, weight) for name, weight in CHANGES.items() if rng.random() < 0.8),
        change_us=(election_us // 4, election_us * rng.choice([2, 4, 8])),
        lease_reads=rng.random() < 0.5,
        # Slightly more than the clients: abandoned sessions evict others, without a cascade of evictions.
        session_limit=rng.choice([0, 0, 0, clients + 5, 1000]),
        workers=rng.choice([0, 30, 80]),
        watchers=rng.choice([0, 5, 15]),
        watch_unread_bytes=rng.choice([500, 5000, 1 << 20]),
        history_bytes=rng.choice([2000, 1 << 20, 1 << 20]),
        defers_followers=rng.random() < 0.75,
        extended_keys=rng.random() < 0.4,
        busy_signals=rng.random() < 0.25,
    )
