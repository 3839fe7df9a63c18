"""Counts the requests that a split would break, from `fastkv shard init` to the first split.

Each node counts its own clients' requests. `server/connections/trial_recorder.py` decides when, and keeps the record on
disk.
"""

import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from enum import Enum

from fastkv.codec import escape_bytes, prefix_end
from fastkv.model.shard_map import field as field_of
from fastkv.model.shard_map import slot_of_range
from fastkv.service.diagnostics.fields import Json
from fastkv.storage.wall_clock import UNRECORDED, ClockSetting

MAX_EXAMPLE_CHARACTERS = 200
MAX_KEY_EXCERPT_BYTES = 48


class Finding(Enum):
    """A kind of request: what is counted, and what happens to it after a split."""

    WATCH = "watches of a prefix", "refused, unless the prefix includes a {tag}"
    SCAN_AT_REVISION = "scans at a revision", "refused, unless the prefix includes a {tag}"
    REDIS_SCRIPT = "scripts that use keys of several slots", "refused, unless those slots stay on one shard"
    REDIS_WATCH = "transactions that watch keys of other slots", "refused, unless those slots stay on one shard"
    REDIS_ALL_KEYS = "commands on all keys within MULTI or a script", "they cannot reach all shards; send them alone"
    PINNED_CLIENT = "connections with follow_leader=False", "they get MOVED for the keys of other shards"
    UNKNOWN_CLIENT = "connections of other binary clients", "they fail unless they follow MOVED"

    def __init__(self, what: str, effect: str) -> None:
        self.what = what
        self.effect = effect


@dataclass(slots=True)
class TrialRecord:
    """What one node has seen."""

    deployment: str
    since: int = field(default_factory=lambda: int(time.time()))
    counts: dict[str, int] = field(default_factory=dict)
    """By the name of the `Finding`, as are the examples."""
    examples: dict[str, str] = field(default_factory=dict)
    clock: str = field(default_factory=lambda: str(ClockSetting.current()))
    """The setting that `since` was read with."""

    def follow_clock(self) -> None:
        """Correct `since` if the clock has been set."""
        setting = ClockSetting.current()
        if step_s := ClockSetting.parse(self.clock).step_to(setting):
            self.since += round(step_s)
            self.clock = str(setting)

    def to_json(self) -> Json:
        """Return the record as JSON values."""
        return asdict(self) | {"key_hosts": {}, "slot_readers": []}     # release 0.6 requires these fields

    @classmethod
    def from_json(cls, fields: object) -> TrialRecord:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        counts, examples = field_of(fields, "counts", dict), field_of(fields, "examples", dict)
        if not all(isinstance(count, int) for count in counts.values()):
            raise ValueError("invalid count: expected an integer")
        deployment, since = field_of(fields, "deployment", str), field_of(fields, "since", int)
        has_clock = isinstance(fields, dict) and "clock" in fields
        clock = ClockSetting.parse(field_of(fields, "clock", str)) if has_clock else UNRECORDED
        return cls(deployment, since, counts, examples, str(clock))


class Trial:
    """Receives the findings of the APIs."""

    def __init__(self) -> None:
        self.record: TrialRecord | None = None
        """None unless the cluster is the only shard."""

    def note(self, finding: Finding, example: str, count: int = 1) -> None:
        """Count requests, and keep the first example."""
        if (record := self.record) is not None:
            record.counts[finding.name] = record.counts.get(finding.name, 0) + count
            record.examples.setdefault(finding.name, example[:MAX_EXAMPLE_CHARACTERS])

    def note_range(self, finding: Finding, start: bytes, end: bytes | None, client: str) -> None:
        """Count a request on [start, end), unless that is within one slot. `client` describes its sender."""
        if self.record is not None and end is not None and slot_of_range(start, end) is None:
            self.note(finding, f"{_describe_range(start, end)} {client}".rstrip())


def describe_client(address: str, user: str) -> str:
    """Return the words that name a client in an example. Both arguments may be empty."""
    return " ".join(f"{word} {name}" for word, name in (("from", address), ("as", user)) if name)


def _describe_range(start: bytes, end: bytes) -> str:
    first, last = (escape_bytes(key[:MAX_KEY_EXCERPT_BYTES]) for key in (start, end))
    if start in (b"", b"\0") and not end:
        return "all keys"
    return f"prefix '{first}'" if end == prefix_end(start) else f"range '{first}' to '{last}'"


def merge_records(results: Mapping[str, Json]) -> Json:
    """Join the records of the nodes into `findings`, and the time `since` which each node has recorded."""
    records = {node: TrialRecord.from_json(result) for node, result in sorted(results.items())}
    counts: Counter[str] = Counter()
    examples: dict[str, str] = {}
    for node, record in records.items():
        counts.update(record.counts)
        for name, example in record.examples.items():
            examples.setdefault(name, f"{example}, on {node}")
    findings = [
        {
            "kind": finding.name.lower(),
            "fails": True,
            "what": finding.what,
            "effect": finding.effect,
            "count": counts[finding.name],
            "example": examples.get(finding.name, ""),
        }
        for finding in Finding
        if counts[finding.name]
    ]
    return {"findings": findings, "since": {node: record.since for node, record in records.items()}}
