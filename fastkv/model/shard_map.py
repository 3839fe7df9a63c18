"""Hash slots, and the record in which a shard's log keeps who owns them (docs/architecture/shards.md).

A set of slots is an integer with one bit for each. In JSON it is text, such as "0-99,512".
"""

import json
import re
from binascii import crc_hqx
from collections.abc import Collection, Iterable, Iterator
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from fastkv.model.sites import DEFAULT_SITE
from fastkv.support.invariant_violation import InvariantViolation

SLOT_COUNT = 16384
ALL_SLOTS = (1 << SLOT_COUNT) - 1
MAX_SHARDS = 32


def _tag_of(key: bytes) -> bytes:
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return tag if closed else b""


def slot_of(key: bytes) -> int:
    """Return the hash slot of a key. If the key has a non-empty tag in braces, only the tag counts."""
    return crc_hqx(_tag_of(key) or key, 0) % SLOT_COUNT


def slot_of_range(start: bytes, end: bytes | None) -> int | None:
    """Return the slot of all keys in [start, end), or None if they can differ. Without `end`, `start` is one key."""
    if end is None or end == start + b"\0":
        return slot_of(start)
    if _tag_of(start) and b"" < end <= start[: start.index(b"}", start.index(b"{"))] + b"~":     # `~` follows `}`
        return slot_of(start)
    return None


def slot_range(first: int, last: int) -> int:
    """Return the slots from `first` to `last`, inclusive."""
    return (2 << last) - (1 << first)


def ranges_of(slots: int) -> Iterator[tuple[int, int]]:
    """Yield the first and the last slot of each run."""
    for run in re.finditer("1+", f"{slots:b}"[::-1]):
        yield run.start(), run.end() - 1


@lru_cache(maxsize=256)     # each request on all shards makes them describe themselves twice
def format_slots(slots: int) -> str:
    """Return slots as text."""
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges_of(slots))


def parse_slots(text: str) -> int:
    """Parse numbers and ranges, separated by commas. Raise ValueError if one is invalid."""
    slots = 0
    for part in text.split(",") if text else ():
        match = re.fullmatch(r"\s*([0-9]{1,5})\s*(?:-\s*([0-9]{1,5})\s*)?", part)
        if match is None or not int(match[1]) <= int(match[2] or match[1]) < SLOT_COUNT:
            raise ValueError(f"invalid slots {part[:32]!r}: use numbers from 0 to {SLOT_COUNT - 1}, as in 0-99,512")
        slots |= slot_range(int(match[1]), int(match[2] or match[1]))
    return slots


def upper_half(slots: int) -> int:
    """Return the higher half of some slots."""
    numbers = [slot for first, last in ranges_of(slots) for slot in range(first, last + 1)]
    return slots & -(1 << numbers[(len(numbers) + 1) // 2]) if len(numbers) > 1 else 0


def field[T](fields: object, name: str, kind: type[T], default: T | None = None) -> T:
    """Return a field of a JSON object. Raise ValueError if it has another type, or is missing and has no default."""
    if default is not None and isinstance(fields, dict) and name not in fields:
        return default
    if not isinstance(fields, dict) or not isinstance(value := fields.get(name), kind):
        raise ValueError(f'invalid or missing field "{name}": expected {kind.__name__}')
    return value


class Endpoints(NamedTuple):
    """The addresses of one node, as host:port."""

    node_id: str
    raft: str
    """Its peer address, which identifies it. Other shards connect to this."""
    http: str
    redis: str
    binary: str = ""
    """The binary protocol address that it advertises to clients, if any."""
    site: str = DEFAULT_SITE

    def to_json(self) -> dict[str, str]:
        """Return the addresses as JSON values."""
        return {name: value for name, value in self._asdict().items() if value != self._field_defaults.get(name)}

    @classmethod
    def from_json(cls, fields: object) -> Endpoints:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        return cls._make(field(fields, name, str, cls._field_defaults.get(name)) for name in cls._fields)


@dataclass(frozen=True)
class Shard:
    """A cluster and its slots. Of two claims to a slot, the one with the higher epoch is newer."""

    name: str
    slots: int = 0
    epoch: int = 0
    nodes: tuple[Endpoints, ...] = ()
    """Clients should prefer the first."""
    disk: str = ""
    """One of its disk IDs, which an empty cluster of the same name lacks. Release 0.5 has recorded none."""
    split_from: str = ""
    """The name of the shard that it has taken its slots over from. It reports that only after the takeover."""

    def __repr__(self) -> str:      # Python refuses to print an integer of this size
        return f"Shard({self.to_json()})"

    @cached_property
    def _bitmap(self) -> bytes:
        return self.slots.to_bytes(SLOT_COUNT // 8, "little")

    @cached_property
    def slots_text(self) -> str:
        """The slots as text."""
        return format_slots(self.slots)

    @property
    def addresses(self) -> list[str]:
        """The peer addresses of the nodes."""
        return [node.raft for node in self.nodes]

    @property
    def sites(self) -> set[str]:
        """The sites of the nodes."""
        return {node.site for node in self.nodes}

    def missing_sites(self, other: Shard) -> list[str]:
        """Return the sites of another shard in which this one has no node, so that a promotion would leave it out."""
        return sorted(other.sites - self.sites) if len(other.sites) > 1 else []

    def within(self, sites: Collection[str]) -> Shard:
        """Return the shard with only its nodes in these sites, unless it has none there."""
        nodes = tuple(node for node in self.nodes if node.site in sites)
        return replace(self, nodes=nodes) if 0 < len(nodes) < len(self.nodes) else self

    def owns(self, slot: int) -> bool:
        """Return whether a slot is one of this shard's."""
        return self._bitmap[slot >> 3] >> (slot & 7) & 1 == 1

    def to_json(self) -> dict[str, Any]:
        """Return the shard as JSON values."""
        nodes = [node.to_json() for node in self.nodes]
        optional = {name: value for name, value in (("disk", self.disk), ("split_from", self.split_from)) if value}
        return {"name": self.name, "slots": self.slots_text, "epoch": self.epoch, "nodes": nodes, **optional}

    @classmethod
    def from_json(cls, fields: object) -> Shard:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        return cls(
            name=field(fields, "name", str),
            slots=parse_slots(field(fields, "slots", str)),
            epoch=field(fields, "epoch", int),
            nodes=tuple(map(Endpoints.from_json, field(fields, "nodes", list))),
            disk=field(fields, "disk", str, ""),
            split_from=field(fields, "split_from", str, ""),
        )

    def retires(self, claim: Shard) -> bool:
        """Return whether this entry of `ShardRecord.retired` voids a claim. A later shard may reuse the name."""
        return claim.name == self.name and claim.epoch < self.epoch and claim.slots & self.slots != 0


def resolve(claims: Iterable[Shard], taken: int = 0) -> list[Shard]:
    """Give each slot that is not `taken` to its newest claim, and return the shards that have any, in slot order.

    Among claims with the same epoch, the first counts.
    """
    found: dict[str, Shard] = {}
    for claim in sorted(claims, key=lambda each: -each.epoch):
        if claim.name not in found:
            found[claim.name] = replace(claim, slots=claim.slots & ~taken) if claim.slots & taken else claim
            taken |= claim.slots
    return sorted((each for each in found.values() if each.slots), key=lambda each: each.slots & -each.slots)


def descendants(name: str, claims: Collection[Shard]) -> list[Shard]:
    """Return the claims of the shards that were split off the shard with this name, or off one of those."""
    ancestors = {name}
    while more := {each.name for each in claims if each.split_from in ancestors} - ancestors:
        ancestors |= more
    return [each for each in claims if each.split_from in ancestors and each.name != name]


def missing_slots(shards: Iterable[Shard]) -> int:
    """Return the slots that none of these shards has."""
    missing = ALL_SLOTS
    for shard in shards:
        missing &= ~shard.slots
    return missing


def newest_retired(entries: Iterable[Shard]) -> tuple[Shard, ...]:
    """Return the entries to keep in `ShardRecord.retired`."""
    distinct = {Shard(each.name, each.slots, each.epoch) for each in entries}
    return tuple(sorted(distinct, key=lambda each: (each.epoch, each.name, each.slots))[-2 * MAX_SHARDS :])


class ShardStage(StrEnum):
    """Where a cluster is in its life as a shard. It is derived and never stored; reports show the value as `state`."""

    UNSHARDED = "unsharded"
    """It is an ordinary cluster, without a record."""
    SERVING = "serving"
    """It serves its slots, and has no other keys."""
    SPLITTING = "splitting"
    """It still serves all its slots, and keeps its log for a standby."""
    RELEASED = "released"
    """It has given up the split's slots, and keeps their keys until the standby takes over or cancels."""
    SWEEPING = "sweeping"
    """It serves its slots, and deletes the keys of other shards."""
    STANDBY = "standby"
    """It replays the log of a split's source. Its record, with that record's stage, is the source's."""
    CANCELLED = "cancelled"
    """It was a standby, and has committed that it never takes over."""
    RESTORED = "restored"
    """It has the record from a backup, and serves nothing until `fastkv shard init` replaces that."""
    RETIRED = "retired"
    """An operator has replaced it. It keeps its keys, but serves none."""
    YIELDED = "yielded"
    """It had gone back to before a split, and has given up the moved slots again. It keeps their keys."""


TRANSITIONS = {
    (ShardStage.UNSHARDED, ShardStage.SERVING),     # init
    (ShardStage.UNSHARDED, ShardStage.SWEEPING),    # init of an imported Redis shard
    (ShardStage.SERVING, ShardStage.SPLITTING),     # begin
    (ShardStage.SERVING, ShardStage.SWEEPING),      # init takes slots away
    (ShardStage.SERVING, ShardStage.UNSHARDED),     # undo
    (ShardStage.SPLITTING, ShardStage.RELEASED),    # release
    (ShardStage.SPLITTING, ShardStage.SERVING),     # cancel
    (ShardStage.RELEASED, ShardStage.SWEEPING),     # the standby has taken over
    (ShardStage.RELEASED, ShardStage.SERVING),      # the standby has cancelled, or the operator forces that
    (ShardStage.SWEEPING, ShardStage.SERVING),      # the sweep ends
    (ShardStage.SWEEPING, ShardStage.UNSHARDED),    # undo
    (ShardStage.STANDBY, ShardStage.SWEEPING),      # it takes over
    (ShardStage.STANDBY, ShardStage.CANCELLED),     # cancel
    (ShardStage.RESTORED, ShardStage.SERVING),      # init
    (ShardStage.RESTORED, ShardStage.SWEEPING),     # init, with keys of other shards
    (ShardStage.RESTORED, ShardStage.UNSHARDED),    # undo
    (ShardStage.RETIRED, ShardStage.SWEEPING),      # init gives it slots back
    # It finds its own claim among the retired ones of another shard.
    (ShardStage.SERVING, ShardStage.RETIRED),
    (ShardStage.SPLITTING, ShardStage.RETIRED),
    (ShardStage.RELEASED, ShardStage.RETIRED),
    (ShardStage.SWEEPING, ShardStage.RETIRED),
    (ShardStage.YIELDED, ShardStage.RETIRED),
    # It learns that a shard which was split off it has some of its slots.
    (ShardStage.SERVING, ShardStage.YIELDED),
    (ShardStage.SPLITTING, ShardStage.YIELDED),
    (ShardStage.SWEEPING, ShardStage.YIELDED),
    (ShardStage.YIELDED, ShardStage.SWEEPING),      # init decides whose keys to keep
    # It records other shards or addresses. A released record must stay as it is, because the standby compares it.
    (ShardStage.SERVING, ShardStage.SERVING),
    (ShardStage.SPLITTING, ShardStage.SPLITTING),
    (ShardStage.SWEEPING, ShardStage.SWEEPING),
    (ShardStage.CANCELLED, ShardStage.CANCELLED),
    (ShardStage.RETIRED, ShardStage.RETIRED),
    (ShardStage.YIELDED, ShardStage.YIELDED),
}
"""The stages before and after a record that a leader may propose. Apply accepts any: another release may lead."""


def _require(condition: bool, invariant: str) -> None:
    """Do what `support.invariants.require` does. That module would load the server's compiled code into clients."""
    if not condition:
        raise InvariantViolation(invariant)


@dataclass(frozen=True)
class Split:
    """A split in progress, in the record of its source."""

    slots: int
    index: int
    """The source keeps its log after this entry."""
    standby: str = ""
    """Once the slots are released: a disk ID of the only cluster that may take them over."""

    def __repr__(self) -> str:
        return f"Split({format_slots(self.slots)!r}, {self.index}, {self.standby!r})"


@dataclass(frozen=True)
class ShardRecord:
    """What one shard's log says. Only `own` decides which keys it serves."""

    deployment: str
    """A random ID that all shards share."""
    first: str
    """The name of the shard whose users the others copy, until these have a history (`kv.auth_history`)."""
    own: Shard
    others: tuple[Shard, ...] = ()
    split: Split | None = None
    sweeping: bool = False
    """Whether it has yet to delete the keys of other shards."""
    lag_ms: int = 0
    """Until a new shard's sweep ends: how far its source's time lagged the wall clock."""
    retired: tuple[Shard, ...] = ()
    """The shards that an operator has replaced or declared destroyed, each with the epoch of its successor."""
    former: Shard | None = None
    """What this shard had when it retired or yielded. It keeps those keys, but serves only those of `own`."""
    split_from: str = ""
    """The name of the shard that it has taken its slots over from."""
    restored_from: str = ""
    """The name of the shard whose backup it was restored from."""

    @property
    def claim(self) -> Shard:
        """The slots whose keys it has, and their epoch."""
        return self.former or self.own

    @property
    def released(self) -> int:
        """The slots that it has given up, but may still take back."""
        return self.split.slots if self.split is not None and self.split.standby else 0

    @property
    def stage(self) -> ShardStage:
        """The stage of the shard that has written the record. A standby and a restored cluster only hold a copy."""
        if self.former is not None:
            return ShardStage.YIELDED if self.own.slots else ShardStage.RETIRED
        if self.released:
            return ShardStage.RELEASED
        if self.split is not None:
            return ShardStage.SPLITTING
        if self.sweeping:
            return ShardStage.SWEEPING
        return ShardStage.SERVING if self.own.slots else ShardStage.CANCELLED

    def check_invariants(self) -> None:
        """Check what is true of every record. Some slots may have no known owner, and others may have newer epochs."""
        own = self.own
        elsewhere = 0
        for other in self.others:
            _require(not other.slots & (own.slots | elsewhere), "a slot has at most one owner")
            elsewhere |= other.slots
        _require(len({each.name for each in self.others}) == len(self.others), "another shard is listed once")
        _require(all(each.epoch <= own.epoch for each in self.retired), "no retirement is newer than the shard's epoch")
        if self.split is not None:
            holder = elsewhere if self.released else own.slots
            _require(not self.split.slots & ~holder, "a split's slots change their owner exactly at the release")
            _require(self.split.slots != 0, "a split moves some slots")
            _require(own.slots & ~self.split.slots != 0, "a split leaves some slots")
        if self.sweeping:
            _require(self.split is None, "no keys are swept during a split")
            _require(own.slots != 0, "a shard without slots keeps its keys")
        if self.former is not None:
            _require(not own.slots & ~self.former.slots, "a retired or yielded shard gains no slots")
            _require(self.split is None and not self.sweeping, "a retired or yielded shard keeps its keys")
            _require(self.former.slots != 0, "a retired shard remembers its slots")

    def to_json(self) -> dict[str, Any]:
        """Return the record as JSON values."""
        split = self.split and asdict(self.split) | {"slots": format_slots(self.split.slots)}
        others = [each.to_json() for each in self.others]
        return vars(self) | {
            "own": self.own.to_json(),
            "others": others,
            "split": split,
            "retired": [each.to_json() for each in self.retired],
            "former": self.former and self.former.to_json(),
        }

    @classmethod
    def from_json(cls, fields: Any) -> ShardRecord:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        own = Shard.from_json(field(fields, "own", dict))
        split = fields.get("split")
        if split is not None:
            slots = parse_slots(field(split, "slots", str))
            split = Split(slots, field(split, "index", int), field(split, "standby", str))
        return cls(
            deployment=field(fields, "deployment", str),
            first=field(fields, "first", str),
            own=own,
            others=tuple(map(Shard.from_json, field(fields, "others", list))),
            split=split,
            sweeping=field(fields, "sweeping", bool),
            lag_ms=field(fields, "lag_ms", int),
            retired=tuple(map(Shard.from_json, field(fields, "retired", list, []))),
            former=None if fields.get("former") is None else Shard.from_json(fields["former"]),
            split_from=field(fields, "split_from", str, ""),
            restored_from=field(fields, "restored_from", str, ""),
        )

    def encode(self) -> bytes:
        """Encode the record for the log."""
        return json.dumps(self.to_json(), separators=(",", ":")).encode()

    @classmethod
    def decode(cls, document: bytes) -> ShardRecord:
        """Decode the result of `encode`. Raise ValueError if it is invalid."""
        return cls.from_json(json.loads(document))
