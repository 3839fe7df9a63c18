"""What reads answer, and the types that callers may pass."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

Text = str | bytes
"""A key or a value: text is sent as UTF-8."""

Pairs = Mapping[str, Text] | Mapping[bytes, Text] | Mapping[Text, Text] | Iterable[tuple[Text, Text]]
"""Keys and their values."""

ConsistencyName = Literal["linearizable", "lease", "stale"]
"""How fresh a read has to be; see `AsyncClient.get`."""


@dataclass(frozen=True, slots=True)
class Item:
    """A key as it was at one revision. Of a key that does not exist, `value` is None and the numbers are 0.

    It is true if the key exists, even with an empty value: `if item:` asks that.
    """

    key: bytes
    value: bytes | None
    """The value; None where there is no key, and in scans with `keys_only`."""
    revision: int = 0
    """The cluster's revision at which the key was last written: what `if_revision` takes."""
    version: int = 0
    """How often the key was written since it was created; 1 for a new key."""
    create_revision: int = 0
    """The cluster's revision at which the key was created."""
    lease: int = 0
    """The lease that the key ends with; 0 where there is none."""
    applied_index: int | None = None
    """Of a stale read: how far the answering node had applied the log. None otherwise."""
    age_ms: int | None = None
    """Of a stale read: how long ago the answering node last heard from a leader, in milliseconds. None otherwise."""
    replaced_at: int | None = None
    """Of `get_and_set` and `get_and_delete`: the cluster's revision of the write that replaced it. None otherwise."""
    deadline_ms: int = 0
    """When a key with a ttl of its own ends: milliseconds since 1970, by the cluster's time. 0 otherwise."""

    def __bool__(self) -> bool:
        return self.exists

    @property
    def exists(self) -> bool:
        """Whether the key exists."""
        return self.revision != 0

    @property
    def ttl(self) -> float | None:
        """For how many seconds the key is still there, by this machine's clock; None if it stays, or has a lease."""
        return max(0.0, self.deadline_ms / 1000 - time.time()) if self.deadline_ms else None

    @property
    def text(self) -> str | None:
        """The value as UTF-8 text; UnicodeDecodeError where it is not."""
        return None if self.value is None else self.value.decode()


class Number(int):
    """The number that `incr` or `append` answers; it knows at which revision of the cluster that was."""

    revision: int = 0


class Written(NamedTuple):
    """What `put_many` has written."""

    keys: int
    """How many keys."""
    created: int
    """How many of them were not there before."""
    revision: int
    """The cluster's revision of the last of these writes; 0 where there was none."""


ChangeKind = Literal["put", "delete", "expire"]
"""What has happened to a key. `expire` is a delete because the key's time was over."""


@dataclass(frozen=True, slots=True)
class Change:
    """A change of a key, as a watch tells of it."""

    kind: ChangeKind
    """`put`, `delete`, or `expire` if the key's time was over."""
    key: bytes
    revision: int
    """The cluster's revision of the change. All changes of a transaction have the same."""
    item: Item
    """The key as it is behind the change; without a value if it is gone."""
    former: Item | None = None
    """An alias of `prev`."""

    @property
    def prev(self) -> Item | None:
        """The key before the change; None if it did not exist or the watch was created without `prev=True`."""
        return self.former

    @property
    def value(self) -> bytes | None:
        """The new value; None if the key is gone."""
        return self.item.value

    @property
    def text(self) -> str | None:
        """The new value as UTF-8 text; UnicodeDecodeError where it is not."""
        return self.item.text
