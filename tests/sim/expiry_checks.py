"""Checks from the applications' replies that no key or field disappears early, and that no value returns."""

import math
from bisect import bisect_left
from operator import attrgetter
from typing import TYPE_CHECKING

from fastkv._core.codes import Kind
from tests.reference.effects import DELETE, decode_effects
from tests.reference.internal_key import decode_key, encode_key
from tests.sim.applications import DB, Call
from tests.sim.events import MS
from tests.sim.oracle import Violation
from tests.sim.plan import Feature
from tests.sim.replay_checks import ROUNDED_MS

if TYPE_CHECKING:
    from tests.sim.world import World

CALLED, RETURNED = attrgetter("called"), attrgetter("returned")


def check_expiry(world: World) -> None:
    """Check each string and each field."""
    calls = [call for each in world.applications for call in each.calls if not call.is_refused]
    calls += _evictions(world) if Feature.EVICTION in world.plan.features else []
    for key in sorted({call.key for call in calls if call.key[:1] not in ("", "x")}):
        reads = [call for call in calls if call.key == key and call.is_read and call.returned < math.inf]
        writes = [call for call in calls if call.key == key and not call.is_read]
        deletions = [call for call in calls if not call.ttl_ms and call.key in ("", key)]
        for name in sorted({name for call in reads + writes for name in call.values}):
            _check_field(world, name, reads, [write for write in writes if name in write.values] + deletions)


def _evictions(world: World) -> list[Call]:
    """Return the deletions in the log, any of which may be an eviction."""
    return [
        Call("eviction", key=decode_key(effect.key)[1].decode(), ttl_ms=0, called=at, returned=at)
        for (_, entry), at in zip(world.oracle.applied, world.oracle.applied_at, strict=True)
        for effect in (decode_effects(bytes(entry.body)).effects if entry.kind == Kind.ENTRY_EFFECTS else ())
        if effect.kind == DELETE and effect.key.startswith(encode_key(DB, b""))
    ]


def _check_field(world: World, name: str, reads: list[Call], writes: list[Call]) -> None:
    stores = {write.values[name]: write for write in writes if write.values.get(name)}
    witnesses = [*reads, *stores.values(), *(write for write in writes if write.text == "FLUSHDB")]
    witnesses.sort(key=lambda call: -call.returned)
    writes.sort(key=RETURNED)
    present_at = stored_at = 0
    seen_since: dict[str | None, float] = {}
    latest: list[Call] = []     # the last two to begin that differ in their value
    for read in sorted(reads, key=CALLED):
        while witnesses and witnesses[-1].returned < read.called:
            call = witnesses.pop()
            seen_since.setdefault(call.values.get(name), call.returned)
            if name in call.values:
                present_at, stored_at = max(present_at, call.called), max(stored_at, 0 if call.is_read else call.called)
            last, *others = sorted([call, *latest], key=CALLED, reverse=True)
            latest = [last, *(other for other in others if other.values.get(name) != last.values.get(name))][:2]
        if (value := read.values.get(name)) is None:
            recent = writes[bisect_left(writes, stored_at, key=RETURNED) :]
            if present_at and not any(_may_have_ended(world, write, read) for write in recent):
                raise Violation(f"{name!r} has expired early, or is lost: {read} does not find it")
        elif value not in stores:
            raise Violation(f"{read} finds {name!r} with the value {value}, whose write was not done")
        else:
            since = seen_since.get(value, math.inf)
            if gone := [call for call in latest if call.called > since and call.values.get(name) != value]:
                raise Violation(f"{name!r} has returned: {read} finds the value that was gone at {gone[0]}")


def _may_have_ended(world: World, write: Call, read: Call) -> bool:
    """Return whether a write's TTL can have passed before a read's reply, with the tolerances of `check_time`."""
    oracle, plan = world.oracle, world.plan
    if any(write.called <= at <= read.returned for at in oracle.wall_clock_inits) and plan.has_wrong_wall_clocks:
        return write.ttl_ms < math.inf      # all nodes were down, and only the wall clocks can tell for how long
    return write.ttl_ms <= (read.returned - write.called) / MS * plan.clock_rates[1] + ROUNDED_MS
