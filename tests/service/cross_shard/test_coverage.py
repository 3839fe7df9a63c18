"""Deletions and scans on shards in memory, whose slots move, and whose requests fail, at each possible step."""

import asyncio
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import pytest

from fastkv.codec.record import Record, encode_record
from fastkv.errors import Moved, NoSpace, OutcomeUnknown, PreconditionFailed, TooManyKeys, Unavailable, WrongCluster
from fastkv.model.shard_map import ALL_SLOTS, Shard, ShardRecord, slot_of, slot_range
from fastkv.service.cross_shard import coverage
from fastkv.service.cross_shard.coverage import Coverage
from fastkv.service.cross_shard.deletion import Fallback, RangeDeletion
from fastkv.service.cross_shard.scan import PageMerge, remaining_range
from fastkv.service.requests.paged_deletion import Outcome
from fastkv.service.requests.results import Page, WriteResult
from fastkv.wire.client import encode_scan_page
from fastkv.wire.requests import Delete, DeleteRange, Range
from fastkv.wire.shards import ACTIVE, STANDBY, Description

KEYS = [b"k%02d" % number for number in range(24)]
QUARTERS = [slot_range(first, first + 4095) for first in range(0, 16384, 4096)]
PATIENCE_S = 30


@dataclass
class MemoryShard:
    """The `Access` to a shard. It keeps the keys of moved slots, as a shard does until its sweep."""

    world: World
    claim: Shard
    keys: dict[bytes, int]
    """The mod revision of each."""
    deployment: str = "ours"
    role: str = ACTIVE
    recreated: set[bytes] = field(default_factory=set)
    failures: dict[str, Exception] = field(default_factory=dict)

    @property
    def name(self):
        return self.claim.name

    def step(self, kind):
        self.world.steps += 1
        self.world.events.pop(self.world.steps, lambda: None)()
        if kind in self.failures:
            raise self.failures[kind]

    def owned(self):
        return sorted(key for key in self.keys if self.claim.owns(slot_of(key)))

    async def describe(self):
        self.step("describe")
        others = tuple(each.claim for each in self.world.shards.values() if each is not self)
        record = ShardRecord(self.deployment, "a", self.claim, others)
        return Description(self.role, self.claim, record, 1, "", [], "", [], "")

    async def scan(self, request):
        self.step("scan")
        found = [key for key in self.owned() if request.start <= key < request.end]
        page = (found[::-1] if request.reverse else found)[: request.limit]
        records = {key: Record(self.keys[key], 1 + (key in self.recreated), 1, 0, b"") for key in page}
        items = b"".join(len(key).to_bytes(8, "little") + encode_record(records[key]) + key for key in page)
        return Page(encode_scan_page(1, len(page), b"more" * (len(page) < len(found)), items))

    async def delete(self, request, *, if_revision=None, once=None):
        self.step(type(request).__name__)
        owned = self.owned()
        if not isinstance(request, Delete):
            self.keys.clear()
            return WriteResult(1, number=len(owned))
        if not self.claim.owns(slot_of(request.key)):
            raise Moved
        if if_revision not in (None, self.keys.get(request.key, 0)):
            raise PreconditionFailed
        return WriteResult(1, number=self.keys.pop(request.key, None) is not None)


class World:
    """The shards a and b. The coordinating node's own list of them misses every split."""

    def __init__(self):
        self.steps, self.events, self.shards = 0, {}, {}
        for name, slots in ("a", QUARTERS[0] | QUARTERS[1]), ("b", QUARTERS[2] | QUARTERS[3]):
            claim = Shard(name, slots, 1)
            self.shards[name] = MemoryShard(self, claim, {key: 1 for key in KEYS if claim.owns(slot_of(key))})
        a, b = (each.claim for each in self.shards.values())
        slots = SimpleNamespace(record=ShardRecord("ours", "a", a))
        self.local = SimpleNamespace(name="a", role=ACTIVE, slots=slots, describe=lambda: (a, []))
        self.topology = SimpleNamespace(others=[b])

    def split(self):
        b = self.shards["b"]
        b.claim = Shard("b", QUARTERS[2], 2)
        self.shards["d"] = MemoryShard(self, Shard("d", QUARTERS[3], 2), dict(b.keys))

    def release(self):
        """Let b give up slots to a standby that never takes them over."""
        self.split()
        self.shards["d"].role = STANDBY

    def roll_back(self):
        self.shards["b"].claim = Shard("b", QUARTERS[2] | QUARTERS[3], 3)
        self.topology.others = [self.shards["b"].claim]

    def stored(self):
        return sorted(key for shard in self.shards.values() if shard.role == ACTIVE for key in shard.owned())

    def cover(self, action, patience_s=PATIENCE_S):
        covering = Coverage(self.local, self.topology, lambda shard: self.shards[shard.name], action, ALL_SLOTS)
        return asyncio.run(covering.run(patience_s))

    def delete(self, fallback=Fallback.EACH_KEY):
        deletion = RangeDeletion(DeleteRange(b"k", b"l"), None, fallback)
        for name, error in self.cover(deletion).items():
            deletion.tally_of(name).error = error
        return deletion

    def scan(self, *, reverse):
        request, keys = Range(b"k", b"l", limit=5, limit_bytes=1000, reverse=reverse), []
        while rest := remaining_range(request):
            merge = PageMerge(rest, 2)
            assert not self.cover(merge)
            keys += [key for key, _ in merge.page()]
            if not merge.page().cursor:
                break
            request = replace(request, cursor=merge.page().cursor)
        return keys


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(coverage, "RETRY_S", 0)


def worlds():
    """Yield a world for each step at which b splits, or releases slots that return some steps later."""
    for step in range(1, 35):
        world = World()
        world.events = {step: world.split}
        yield world
        for later in 1, 2, 5:
            world = World()
            world.events = {step: world.release, step + later: world.roll_back}
            yield world


@pytest.mark.parametrize("in_parts", [False, True])
def test_no_key_is_left_whenever_slots_move(in_parts):
    for world in worlds():
        world.shards["b"].failures = {"DeleteRange": TooManyKeys()} if in_parts else {}
        deletion = world.delete()
        assert (deletion.describe_failures(), world.stored()) == ("", [])


@pytest.mark.parametrize("reverse", [False, True])
def test_each_key_is_scanned_once_whenever_slots_move(reverse):
    for world in worlds():
        assert world.scan(reverse=reverse) == sorted(KEYS, reverse=reverse)


@pytest.mark.parametrize(
    ("failures", "outcome"),
    [
        ({"describe": Unavailable()}, Outcome.NOT_DONE),
        ({"DeleteRange": NoSpace()}, Outcome.NOT_DONE),
        ({"DeleteRange": OutcomeUnknown()}, Outcome.UNKNOWN),
        ({"DeleteRange": TooManyKeys(), "Delete": Unavailable()}, Outcome.NOT_DONE),
        ({"DeleteRange": TooManyKeys(), "Delete": OutcomeUnknown()}, Outcome.UNKNOWN),
    ],
)
def test_not_done_and_unknown_are_told_apart(failures, outcome):
    world = World()
    world.shards["b"].failures = failures
    deletion = world.delete()
    assert {name: tally.outcome for name, tally in deletion.tallies.items()} == {"a": Outcome.DONE, "b": outcome}
    assert deletion.deleted == len(KEYS) - len(world.stored())


def test_a_shard_that_fails_after_its_deletion_has_not_proved_it():
    world = World()
    world.events = {6: lambda: world.shards["b"].failures.update(describe=Unavailable())}
    assert (world.delete().tallies["b"].outcome, world.stored()) == (Outcome.UNKNOWN, [])


def test_another_cluster_with_the_name_of_a_shard_is_left_alone():
    world = World()
    world.shards["b"].deployment = "theirs"
    assert isinstance(world.delete().tallies["b"].error, WrongCluster)
    assert world.shards["b"].keys


def test_slots_that_stay_released_are_a_failure():
    world = World()
    world.release()
    (error,) = world.cover(RangeDeletion(DeleteRange(b"k", b"l"), None, Fallback.REFUSE), 0).values()
    assert "timed out waiting for slots 12288-16383" in str(error)


@pytest.mark.parametrize("is_recreated", [True, False])
def test_a_deletion_that_may_outlive_its_retry_spares_only_keys_that_were_created_again(is_recreated):
    world = World()
    b = world.shards["b"]
    b.failures, key = {"DeleteRange": TooManyKeys()}, b.owned()[-1]
    world.events = {7: lambda: (b.keys.update({key: 2}), b.recreated.update([key] * is_recreated))}
    world.delete(Fallback.EACH_OLD_KEY)
    assert world.stored() == [key] * is_recreated
