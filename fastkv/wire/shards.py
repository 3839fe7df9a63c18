"""The bodies of SHARD requests and responses (docs/protocol.md). A request starts with one byte, its `Ask`."""

import json
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Any, NamedTuple

from fastkv.model.shard_map import Shard, ShardRecord, ShardStage, Split, field
from fastkv.wire.resp import InvalidResp, RespReader, encode_command

UNSHARDED = ShardStage.UNSHARDED.value
STANDBY = ShardStage.STANDBY.value
RESTORED = ShardStage.RESTORED.value
ACTIVE = "active"
"""The roles of a cluster. An active one has a record of its own, which shows its stage."""
START_AGAIN = "run `fastkv shard split cancel`, delete the standby's data, and split again"
UNUSED = "its source has cancelled the split, or has chosen another standby; stop its nodes and delete their data"
"""How the problems of a standby end if waiting does not help."""
RETRY = "nothing was done, so retry"
"""How a refusal ends if the record or the users have changed since the request was made."""
TAKEOVER = "the takeover of its slots"
"""The change that both a source and the command line wait for; see `describe_lacking`."""
SITES_WAIT_S = 1.0
"""How long a node waits for its other sites before it answers `Ask.LACKING_SITES`."""
CHANGES_WAIT_S = 0.5
"""How long a node waits for a change before it answers `Ask.CHANGES` without one."""

KeyChange = tuple[int, int, int, bytes]
"""A revision, a `KeyEvent`, a database and a key. A change without a notification has the event 255."""

_CHANGES, _CHANGE = struct.Struct("<QQ"), struct.Struct("<QBBH")
_ENTRIES = struct.Struct("<QQQqI")
_MESSAGE = struct.Struct("<II")
_SHARDED = 1 << 31
"""In the length of a message's channel: it is a shard channel. Since protocol version 12."""
CHANNEL_MARK, SHARD_CHANNEL_MARK = b"c", b"s"


class Ask(IntEnum):
    """What a SHARD request asks for."""

    DESCRIPTION = 1
    """Another shard appends its own claim; see `encode_claim`."""
    CURRENT_DESCRIPTION = 2
    """The same after a read round. With a claim, the node also polls that shard immediately."""
    USERS = 3
    ENTRIES = 4
    PUBLISH = 5
    NODE = 6
    HTTP = 7
    """See `wire.http`."""
    MISSED = 8
    """Messages for this shard were lost. A `u64` follows: how many nanoseconds ago the last one was."""
    LACKING_SITES = 9
    """The sites whose promotion would lose a change that is committed now; see `encode_sites`."""
    REDIS_BATCH = 10
    """Redis requests on keys of this shard, from the clients of another shard's node."""
    REDIS_COMMAND = 11
    """This shard's part of a Redis command that covers all shards; see `Part`."""
    CHANGES = 12
    """The keys that have changed after the `u64` revision that follows; see `Changes`. Without one, none."""


class Part(Enum):
    """What `Ask.REDIS_COMMAND` asks for. The request is a RESP array of this and its words; the response is RESP2."""

    COMMAND = b"command"
    """The words are a Redis command, which is executed on this shard only."""
    READY = b"ready"
    """OK if the node would execute a change now."""
    KEY_COUNT = b"key-count"
    """The number of keys in the shard's own slots."""
    CURSOR = b"cursor"
    """The key of the SCAN cursor in the word, or nil."""
    LIBRARIES = b"libraries"
    """The name and the digest of each function library that matches the word."""
    PATTERNS = b"patterns"
    """The patterns that have a subscriber."""
    RECEIVERS = b"receivers"
    """The shard's epoch, and the receivers of each word, which is a channel after its mark."""


@dataclass(frozen=True)
class Description:
    """What a node knows about its cluster and the other shards."""

    role: str
    cluster: Shard
    """Its name and current nodes, with the slots that it owns."""
    record: ShardRecord | None
    """The applied record, with what the node has learned about the other shards since."""
    version: int
    hash_before: str
    disks: list[str]
    leader: str
    offline: list[str]
    """The IDs of the nodes that clients should avoid."""
    users: str
    """A digest of the users and roles."""
    slots_revision: int = 0
    """The revision at which its slots last changed."""
    requires_auth: bool = False
    responding: tuple[str, ...] = ()
    """The names of the other shards that have answered the node's last poll."""
    conflicting: tuple[Shard, ...] = ()
    """The clusters that the node knows to claim a slot of another."""
    is_unsubscribing: bool = False
    """Whether the node's subscribers of moved shard channels have yet to reach their new shard."""
    protocol_version: int = 0
    """The cluster's protocol version."""
    has_other_sites: bool = False
    """Whether the cluster has sites that could be promoted, and answers `Ask.LACKING_SITES`."""
    listening_shards: tuple[str, ...] = ()
    """The shards, which may include this one, that the node knows to need the messages of all shard channels."""

    @property
    def shards(self) -> list[Shard]:
        """All shards, if the cluster is one."""
        if self.record is None or self.role == RESTORED:
            return []
        return [self.record.own if self.role == STANDBY else self.cluster, *self.record.others]

    @property
    def split(self) -> Split | None:
        """The split that a running shard is the source of."""
        return self.record.split if self.record is not None and self.role == ACTIVE else None

    @property
    def state(self) -> str:
        """The value of the cluster's `ShardStage`, or a role that only a later release knows."""
        if self.role != ACTIVE or self.record is None:
            return self.role
        return self.record.stage.value

    def encode(self) -> bytes:
        """Return the body of the response."""
        nested = {
            "cluster": self.cluster.to_json(),
            "record": self.record and self.record.to_json(),
            "conflicting": [each.to_json() for each in self.conflicting],
        }
        return json.dumps(vars(self) | nested).encode()

    @classmethod
    def decode(cls, body: bytes) -> Description:
        """Decode a response. Raise ValueError if it is invalid."""
        fields = json.loads(body)
        return cls(
            role=field(fields, "role", str),
            cluster=Shard.from_json(fields.get("cluster")),
            record=None if fields.get("record") is None else ShardRecord.from_json(fields["record"]),
            version=field(fields, "version", int),
            hash_before=field(fields, "hash_before", str),
            disks=field(fields, "disks", list),
            leader=field(fields, "leader", str),
            offline=field(fields, "offline", list),
            users=field(fields, "users", str),
            slots_revision=field(fields, "slots_revision", int),
            requires_auth=field(fields, "requires_auth", bool),
            responding=tuple(field(fields, "responding", list)),
            conflicting=tuple(map(Shard.from_json, field(fields, "conflicting", list))),
            is_unsubscribing=field(fields, "is_unsubscribing", bool),
            protocol_version=field(fields, "protocol_version", int),
            has_other_sites=field(fields, "has_other_sites", bool, False),
            listening_shards=tuple(field(fields, "listening_shards", list, [])),
        )


@dataclass(frozen=True)
class NodeReport:
    """What one node proves about itself before its cluster gets slots."""

    cluster: str
    node_id: str
    members: list[str]
    backup: str
    """The `Backup.identity` that its data directory was restored from; empty if none."""
    has_changed: bool
    """Whether any key has changed since that restore."""
    settings: dict[str, Any]
    """The values that shards have in common, by name."""
    problems: list[str]
    """Why it cannot serve slots until the operator acts."""
    pending: list[str]
    """Why it cannot serve slots yet."""
    login_problem: str
    """Why the shard that the request names refuses `shards.user`."""

    def encode(self) -> bytes:
        """Return the body of the response."""
        return json.dumps(vars(self)).encode()

    @classmethod
    def decode(cls, body: bytes) -> NodeReport:
        """Decode a response. Raise ValueError if it is invalid."""
        fields = json.loads(body)
        return cls(
            cluster=field(fields, "cluster", str),
            node_id=field(fields, "node_id", str),
            members=field(fields, "members", list),
            backup=field(fields, "backup", str),
            has_changed=field(fields, "has_changed", bool),
            settings=field(fields, "settings", dict),
            problems=field(fields, "problems", list),
            pending=field(fields, "pending", list),
            login_problem=field(fields, "login_problem", str),
        )


def encode_claim(deployment: str, shard: Shard) -> bytes:
    """Encode the slots that a shard serves, for a request that names a shard."""
    return json.dumps({"deployment": deployment, "shard": shard.to_json()}).encode()


def decode_claim(body: bytes) -> tuple[str, Shard]:
    """Return the deployment and the shard. Raise ValueError if they are invalid."""
    fields = json.loads(body)
    return field(fields, "deployment", str), Shard.from_json(field(fields, "shard", dict))


def encode_sites(sites: list[str]) -> bytes:
    """Encode the response to `Ask.LACKING_SITES`."""
    return json.dumps({"sites": sites}).encode()


def decode_sites(body: bytes) -> list[str]:
    """Return the names of the sites. Raise ValueError if the body is invalid."""
    return [str(each) for each in field(json.loads(body), "sites", list)]


def describe_lacking(shard: str, sites: list[str], change: str) -> str:
    """Return why a change of the slots waits for some sites, and what to do."""
    return (
        f"site {', '.join(map(repr, sites))} of {shard!r} lacks {change}, so its promotion would undo that. Let a "
        "majority of its nodes catch up, or remove the site's members"
    )


class Entries(NamedTuple):
    """The applied entries after a standby's position, and the state of the node that sends them."""

    applied_index: int
    state_hash: int
    time_ms: int
    """A lower bound of the cluster time, or 0 if the node has none."""
    lag_ms: int
    entry_count: int
    data: bytes

    def encode(self) -> bytes:
        """Return the body of the response."""
        return _ENTRIES.pack(*self[:-1]) + self.data

    @classmethod
    def decode(cls, body: bytes) -> Entries:
        """Decode a response. Raise ValueError if it is truncated."""
        if len(body) < _ENTRIES.size:
            raise ValueError(f"truncated response with entries: it has {len(body)} bytes")
        return cls._make((*_ENTRIES.unpack_from(body), body[_ENTRIES.size :]))


class Changes(NamedTuple):
    """The response to `Ask.CHANGES`: all changes up to `revision`."""

    revision: int
    slots_revision: int
    """The revision at which the shard's slots last changed."""
    data: bytes
    """From `encode_changes`."""

    def encode(self) -> bytes:
        """Return the body of the response."""
        return _CHANGES.pack(self.revision, self.slots_revision) + self.data

    @classmethod
    def decode(cls, body: bytes) -> Changes:
        """Decode a response. Raise ValueError if it is truncated."""
        if len(body) < _CHANGES.size:
            raise ValueError(f"truncated response with changes: it has {len(body)} bytes")
        return cls._make((*_CHANGES.unpack_from(body), body[_CHANGES.size :]))

    def changes(self) -> Iterator[KeyChange]:
        """Yield the changes in order. Raise ValueError if the last is truncated."""
        data, at = self.data, 0
        while at < len(data):
            start = at + _CHANGE.size
            revision, event, db, key_bytes = _CHANGE.unpack_from(data, at) if start <= len(data) else (0, 0, 0, 0)
            if (at := start + key_bytes) > len(data):
                raise ValueError("truncated change in a SHARD response")
            yield revision, event, db, data[start:at]


def encode_changes(changes: Iterable[KeyChange]) -> bytes:
    """Encode changes for `Changes.data`."""
    return b"".join([_CHANGE.pack(revision, event, db, len(key)) + key for revision, event, db, key in changes])


def encode_message(channel: bytes, message: bytes, sharded: bool = False) -> bytes:
    """Encode one of the messages of `Ask.PUBLISH`."""
    return b"".join((_MESSAGE.pack(len(channel) | _SHARDED * sharded, len(message)), channel, message))


def decode_messages(body: bytes) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yield the arguments of `encode_message` for each message. Raise ValueError if the last is truncated."""
    at = 0
    while at < len(body):
        start = at + _MESSAGE.size
        channel_bytes, message_bytes = _MESSAGE.unpack_from(body, at) if start <= len(body) else (0, 0)
        sharded, channel_bytes = channel_bytes >= _SHARDED, channel_bytes % _SHARDED
        if (at := start + channel_bytes + message_bytes) > len(body):
            raise ValueError("truncated message in a SHARD request")
        yield body[start : start + channel_bytes], body[start + channel_bytes : at], sharded


def encode_part(part: Part, words: Sequence[bytes]) -> bytes:
    """Encode the request after `Ask.REDIS_COMMAND`."""
    return encode_command([part.value, *words])


def decode_part(body: bytes) -> tuple[Part, list[bytes]]:
    """Return the part and its words. Raise ValueError if the request is invalid."""
    try:
        parsed = RespReader(only_commands=True).feed(body)
    except InvalidResp as error:
        raise ValueError(str(error)) from None
    if not parsed or parsed[0][1] != len(body):
        raise ValueError("expected exactly one array in RESP")
    name, *words = parsed[0][0]
    return Part(name), words


def is_unknown_ask(message: str) -> bool:
    """Return whether an error is that of a node whose release lacks the `Ask`."""
    return message.endswith("is not a valid Ask")


def moved_slot(message: str) -> int | None:
    """Return the slot that the message of MOVED names. A change of users has none."""
    words = message.split(maxsplit=2)
    return int(words[1]) if len(words) == 3 and words[0] == "slot" and words[1].isdecimal() else None
