"""Counts the requests that a split would break or change, from `fastkv shard init` to the first split.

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
MAX_HOSTS = 1024
MAX_KEY_EXCERPT_BYTES = 48


class Finding(Enum):
    """A kind of request: whether it fails after a split, what is counted, and what happens then."""

    WATCH = True, "watches of a prefix", "refused, unless the prefix includes a {tag}"
    SCAN_AT_REVISION = True, "scans at a revision", "refused, unless the prefix includes a {tag}"
    HTTP_STREAM = True, "streamed HTTP scans", "refused without all_shards=true"
    REDIS_CLIENT = True, "Redis connections outside the cluster port", "they get MOVED; use a cluster client"
    REDIS_HOST = True, "Redis connections from hosts that never read the slots", "they get MOVED; use cluster mode"
    REDIS_SCRIPT = True, "scripts that use keys of several slots", "refused, unless those slots stay on one shard"
    PINNED_CLIENT = True, "connections with follow_leader=False", "they get MOVED for the keys of other shards"
    UNKNOWN_CLIENT = False, "connections of older or other binary clients", "they must follow MOVED, as 0.5 does"
    HTTP_KEY = False, "HTTP requests on keys", "a node forwards them to the key's shard, which takes longer"
    HTTP_SCAN = False, "HTTP scans", "they list one shard's keys; add all_shards=true"
    HTTP_TREE = False, "HTTP listings of the key tree", "they list one shard's keys"
    SCAN = False, "scans by binary clients", "Python merges the shards, but without a common view or revision"
    DELETION = False, "deletions of a prefix or range", "they cover all shards, but not atomically"
    REDIS_KEYSPACE = False, "Redis commands on all keys", "they cover one shard; send them to each"
    REDIS_CODE = False, "Redis commands on scripts and functions", "they reach one shard; send them to each"
    REDIS_NOTIFICATIONS = False, "subscriptions to keyspace notifications", "they cover one shard; subscribe on each"
    REDIS_PUBLISH = False, "Redis commands that count subscribers", "they count those of one shard"

    def __init__(self, fails: bool, what: str, effect: str) -> None:
        self.fails = fails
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
    key_hosts: dict[str, int] = field(default_factory=dict)
    """The connections to the cluster port that have used keys, by host."""
    slot_readers: list[str] = field(default_factory=list)
    """The hosts that have read the slots. A cluster client does so on any one connection, to any node."""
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
        return asdict(self)

    @classmethod
    def from_json(cls, fields: object) -> TrialRecord:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        counts, examples, hosts = (field_of(fields, name, dict) for name in ("counts", "examples", "key_hosts"))
        if not all(isinstance(count, int) for count in (*counts.values(), *hosts.values())):
            raise ValueError("invalid count: expected an integer")
        readers = [str(host) for host in field_of(fields, "slot_readers", list)]
        deployment, since = field_of(fields, "deployment", str), field_of(fields, "since", int)
        has_clock = isinstance(fields, dict) and "clock" in fields
        clock = ClockSetting.parse(field_of(fields, "clock", str)) if has_clock else UNRECORDED
        return cls(deployment, since, counts, examples, hosts, readers, str(clock))


class Trial:
    """Receives the findings of the APIs."""

    def __init__(self) -> None:
        self.record: TrialRecord | None = None
        """None unless the cluster is the only shard."""
        self.slot_readers: set[str] = set()
        """Also from before the trial, because a client reads the slots when it connects."""

    def note(self, finding: Finding, example: str, count: int = 1) -> None:
        """Count requests, and keep the first example."""
        if (record := self.record) is not None:
            record.counts[finding.name] = record.counts.get(finding.name, 0) + count
            record.examples.setdefault(finding.name, example[:MAX_EXAMPLE_CHARACTERS])

    def note_range(self, finding: Finding, start: bytes, end: bytes | None, client: str) -> None:
        """Count a request on [start, end), unless that is within one slot. `client` describes its sender."""
        if self.record is not None and end is not None and slot_of_range(start, end) is None:
            self.note(finding, f"{_describe_range(start, end)} {client}".rstrip())

    def note_key_host(self, host: str) -> None:
        """Count a connection to the cluster port that has used keys."""
        record = self.record
        if record is not None and (host in record.key_hosts or len(record.key_hosts) < MAX_HOSTS):
            record.key_hosts[host] = record.key_hosts.get(host, 0) + 1

    def note_slot_reader(self, host: str) -> None:
        """Record that a host has a cluster client."""
        if len(self.slot_readers) < MAX_HOSTS:
            self.slot_readers.add(host)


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
    readers = {host for record in records.values() for host in record.slot_readers}
    for node, record in records.items():
        counts.update(record.counts)
        for name, example in record.examples.items():
            examples.setdefault(name, f"{example}, on {node}")
        for host in sorted(record.key_hosts.keys() - readers):
            counts[Finding.REDIS_HOST.name] += record.key_hosts[host]
            examples.setdefault(Finding.REDIS_HOST.name, f"from {host}, on {node}")
    findings = [
        {
            "kind": finding.name.lower(),
            "fails": finding.fails,
            "what": finding.what,
            "effect": finding.effect,
            "count": counts[finding.name],
            "example": examples.get(finding.name, ""),
        }
        for finding in Finding
        if counts[finding.name]
    ]
    return {"findings": findings, "since": {node: record.since for node, record in records.items()}}
