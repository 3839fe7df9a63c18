"""The result and argument types of the client API."""

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal, NamedTuple

Text = str | bytes
"""A key or a value. A `str` is encoded as UTF-8."""

Pairs = Mapping[str, Text] | Mapping[bytes, Text] | Mapping[Text, Text] | Iterable[tuple[Text, Text]]
"""Keys and their values."""

Duration = float | timedelta
"""A TTL or a recipe's `wait`: seconds, or a `timedelta`."""

ConsistencyName = Literal["linearizable", "lease", "stale"]
"""The consistency level of a read; see `AsyncClient.get`."""

TypeName = Literal["string", "list", "hash", "set", "zset", "stream", "json", "unknown"]
"""The type of a key, as Redis names it. `unknown` is a type of a later release."""


@dataclass(frozen=True, slots=True)
class Item:
    """A key with its value and metadata at one revision.

    An item is true if the key exists, even if its value is empty. For a missing key, `value` is None and the numbers
    are 0.
    """

    key: bytes
    value: bytes | None
    """The value; None if the key does not exist or is not a string, and in scans with `keys_only`."""
    revision: int = 0
    """The revision of the key's last write. Pass it as `if_revision` for a compare-and-swap."""
    version: int = 0
    """The number of writes since the key was created; 1 for a new key."""
    create_revision: int = 0
    """The revision at which the key was created."""
    lease: int = 0
    """The ID of the key's lease, or 0."""
    applied_index: int | None = None
    """For a stale read, the last log index that the node had applied. Otherwise None."""
    age_ms: int | None = None
    """For a stale read, the milliseconds since the node last had contact with a leader. Otherwise None."""
    replaced_at: int | None = None
    """For `get_and_set` and `get_and_delete`, the revision of the write that replaced this item. Otherwise None."""
    deadline_ms: int = 0
    """For a key with its own TTL, the expiry in Unix milliseconds. Otherwise 0."""
    type: TypeName = "string"
    """`string`, unless the key holds a Redis collection, whose elements only the Redis API can read."""

    def __bool__(self) -> bool:
        return self.exists

    @property
    def exists(self) -> bool:
        """Whether the key exists."""
        return self.revision != 0

    @property
    def ttl(self) -> float | None:
        """The seconds until the key expires, by the local clock; None if it has no TTL of its own."""
        return max(0.0, self.deadline_ms / 1000 - time.time()) if self.deadline_ms else None

    @property
    def text(self) -> str | None:
        """The value decoded as UTF-8, or None. Raises UnicodeDecodeError if it is not valid UTF-8."""
        return None if self.value is None else self.value.decode()


class Number(int):
    """An integer result, such as that of `incr` or `append`, with the revision of the write in `revision`."""

    revision: int = 0


class Written(NamedTuple):
    """The result of `put_many`."""

    keys: int
    """The number of keys written."""
    created: int
    """The number of those keys that did not exist before."""
    revision: int
    """The revision of the last write, or 0 if nothing was written."""


ChangeKind = Literal["put", "delete", "expire"]
"""The kind of a change. `expire` is a deletion caused by a TTL or an expired lease."""


@dataclass(frozen=True, slots=True)
class Change:
    """A change to a key, as delivered by a watch."""

    kind: ChangeKind
    """`put`, `delete` or `expire`."""
    key: bytes
    revision: int
    """The revision of the change. All changes of one transaction share a revision."""
    item: Item
    """The key after the change. It has no value if the key was deleted."""
    prev: Item | None = None
    """The key before the change; None if it did not exist or the watch was created without `prev=True`."""

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the key was deleted or is not a string."""
        return self.item.value

    @property
    def type(self) -> TypeName:
        """The type of the key after the change; see `Item.type`."""
        return self.item.type

    @property
    def text(self) -> str | None:
        """The new value decoded as UTF-8, or None. Raises UnicodeDecodeError if it is not valid UTF-8."""
        return self.item.text
