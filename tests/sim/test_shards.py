"""Splits keep their guarantees in the simulator, which catches each planted bug."""

import asyncio
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder
from fastkv.api.redis.messaging.invalidations import Invalidations
from fastkv.model.shard_map import ShardRecord
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.requests.proposer import Proposer
from fastkv.node.requests.reads import ReadPath
from fastkv.node.shard_log import ShardLog
from fastkv.service.cross_shard.command_exchange import Exchange
from fastkv.service.shards import change_streams, changes, local
from fastkv.service.shards.duties import Duties
from fastkv.service.shards.standby import Standby
from fastkv.service.shards.sweep import Sweep
from fastkv.wire.forwarded_commands import Mode
from tests.sim.oracle import Violation
from tests.sim.shards import Deployment

pytestmark = pytest.mark.integration

HOUR_MS = 3_600_000
SLOW_JOINS = {
    "faults": True, "fault_us": (10**9, 10**9), "changes": (("add", 1),), "change_us": (50_000, 100_000), "rivals": 1,
    "snapshot_chunk_bytes": 200,
}  # fmt: skip
ELECTIONS = {
    "faults": (("crash leader", 2), ("pause leader", 1), ("cut off leader", 1)), "fault_us": (200_000, 500_000),
    "changes": (("transfer", 1),), "patience": 10, "snapshot_log_bytes": 1 << 30, "waiting_limit_bytes": 1 << 20,
}  # fmt: skip
"""Forwarded commands outlast these faults, so they are repeated to the next leader."""


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("seed", range(4))
def test_forwarded_commands_outlast_elections_and_a_split(seed):
    clients = Deployment(seed, cancels=0, rivals=0, **ELECTIONS).run().clients
    assert clients.subscriber.count
    assert clients.cache.hits


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("first", range(0, 24, 4))
def test_splits_under_faults(first):
    runs = [Deployment(seed).run() for seed in range(first, first + 4)]
    assert any("done" in run.outcomes and run.clients.moved for run in runs)


def test_a_cancellation_races_with_the_takeover():
    outcomes, seeds = set(), iter(range(40))
    while outcomes != {"done", "taken back", "cancelled"}:
        outcomes.update(Deployment(next(seeds), faults=False, cancels=1, rivals=0).run().outcomes)


def test_a_new_shard_continues_from_the_time_of_its_source():
    assert Deployment(0, faults=False, cancels=0, standby_ahead_ms=HOUR_MS).run(attempts=1).outcomes == ["done"]


@pytest.mark.long
def test_a_seed_repeats_its_run():
    first, second = (Deployment(4).run() for _ in range(2))
    assert first.events.count == second.events.count


@pytest.mark.long
def test_members_join_a_standby():
    assert "done" in [Deployment(seed, cancels=0, **SLOW_JOINS).run(1).outcomes[0] for seed in range(3)]


def as_if_active(cls, name):
    """Let a method run as on a cluster that is no standby."""
    original = getattr(cls, name)

    def method(self, *arguments):
        with mock.patch.object(getattr(self, "_time", self), "is_standby", False):
            result = original(self, *arguments)
            return self.expire_due() if cls is ClusterTime else result

    return mock.patch.object(cls, name, method)


def copy_twice(self, batch, first_index, done, copy=ShardLog.copy):
    builder, entries = BatchBuilder(), batch.entries()
    for entry in (entries[0], *entries[:-1]):
        builder.append(*entry)
    copy(self, builder.take(), first_index, done)


@contextmanager
def unchecked(bug):
    """Plant a bug that the checks of records would stop before it does harm."""
    with bug, mock.patch.object(local, "check_change"), mock.patch.object(ShardRecord, "check_invariants"):
        yield


async def sweep_early(self, slots, settle=Duties._settle_release):
    if not slots.record.sweeping:
        await self._local.replace(slots, replace(slots.record, sweeping=True))
    else:
        await self._sweep.step(slots)
    return await settle(self, self._local.slots)


async def skip_sweep(self, slots):
    await self._local.replace(slots, replace(slots.record, sweeping=False))


def take_back_unasked(self, record, request):
    return changes.roll_back_release(record)


async def send_as_new(self, message, *arguments, send=Exchange._send):
    if (response := await send(self, message, *arguments)) is None and message.mode is Mode.WRITES:
        message.is_repeated = False
    return response


async def start_late(self):
    await asyncio.sleep(0.1)
    self.revision, self._slots_revision, _ = await self._request(b"")
    self._sources = None


BUGS = {
    "a shard does not search its log for a repeated batch": (
        mock.patch.object(ShardLog, "find_outcomes", return_value=()), "repeated (write|notification)", ELECTIONS,
    ),
    "a batch without a response is forwarded as a new one": (
        mock.patch.object(Exchange, "_send", send_as_new), "repeated (write|notification)", ELECTIONS,
    ),
    "a new shard's changes are followed from a later revision": (
        mock.patch.object(change_streams._Stream, "_start", start_late), "lost notification", {},
    ),
    "forwarded reads are not tracked": (mock.patch.object(Invalidations, "track_forwarded"), "stale cache", {}),
    "a standby serves reads": (as_if_active(ReadPath, "start"), "lost write|early expiry", {}),
    "a standby's new member serves the reads from before its snapshot": (
        mock.patch.object(ReadPath, "refuse_all"), "lost write|early expiry", SLOW_JOINS,
    ),
    "a standby takes writes": (as_if_active(Proposer, "_can_propose"), "diverged|lost write", {}),
    "a standby expires keys": (as_if_active(ClusterTime, "tick"), "diverged", {}),
    "an entry is copied twice": (mock.patch.object(ShardLog, "copy", copy_twice), "diverged|corrupt", {}),
    "any standby takes over": (mock.patch.object(Standby, "_is_chosen", return_value=True), "owners", {"rivals": 1}),
    "the source takes its slots back alone": (
        mock.patch.object(changes.Changes, "_cancel", take_back_unasked), "two owners", {"cancels": 1},
    ),
    "the sweep starts early": (
        unchecked(mock.patch.object(Duties, "_settle_release", sweep_early)), "lost write|early expiry", {"cancels": 1},
    ),
    "there is no sweep": (mock.patch.object(Sweep, "step", skip_sweep), "left over", {}),
    "a new shard uses its wall clocks": (
        mock.patch.object(ClusterTime, "inherit"), "early expiry", {"standby_ahead_ms": HOUR_MS},
    ),
}  # fmt: skip
SLOW_BUGS = {"a standby expires keys", "the source takes its slots back alone"}
FIRST_SEEDS = {"a standby's new member serves the reads from before its snapshot": 2}
"""Half of the seeds catch this bug early. The others take much longer."""


@pytest.mark.interpreted
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] if name in SLOW_BUGS else []) for name in BUGS]
)
def test_a_planted_bug_is_caught(name):
    patch, violation, options = BUGS[name]
    with patch, pytest.raises(Violation, match=violation):
        [
            Deployment(seed, **{"faults": False, "cancels": 0, "rivals": 0} | options).run(1)
            for seed in range(FIRST_SEEDS.get(name, 0), 40)
        ]


@pytest.mark.interpreted
@pytest.mark.long
def test_a_standby_that_has_diverged_never_takes_over():
    def drop_writes(self, batch, first_index, done, copy=ShardLog.copy):
        builder = BatchBuilder()
        for kind, body in batch.entries():
            builder.append(*((kind, body) if kind == Kind.ENTRY_SHARDS else (Kind.NOOP, b"")))
        copy(self, builder.take(), first_index, done)

    with mock.patch.object(ShardLog, "copy", drop_writes), mock.patch.object(Deployment, "_check_replay"):
        assert Deployment(0, faults=False, cancels=0, rivals=0).run(1).outcomes == ["taken back"]
