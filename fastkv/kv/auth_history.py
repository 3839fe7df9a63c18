"""The history by which shards merge their users, roles and tokens (docs/adr/0105).

It is the field `history` of the encoded `AuthDocument`:

    deployment   the shards that it belongs to
    seen         the newest change of each writer that the document includes
    stamps       for each entry, the change that created it and the one that last set it
    from_backup  present if it began on a restored shard, whose entries may be older than those of another history

A change is stamped `[time, writer]`. An entry that one document lacks was removed there if that document has seen its
creation, and is new otherwise. So a removal wins, even over a concurrent update, and leaves no tombstone.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NamedTuple

import orjson

from fastkv.kv.auth import AuthDocument

HISTORY_MIN_VERSION = 11

_SECTIONS = ("users", "roles", "tokens")
_REQUIRED = "required"


class Stamp(NamedTuple):
    """Identifies a change, and orders it after all that its writer had seen."""

    time_ms: int = 0
    writer: str = ""


class _Entry(NamedTuple):
    """A user, a role or a token. One that is older than the history has empty stamps, which all documents have seen."""

    value: Any
    created: Stamp = Stamp()
    updated: Stamp = Stamp()


@dataclass
class _Document:
    deployment: str = ""
    """Empty if it has no history."""
    seen: dict[str, int] = field(default_factory=dict)
    entries: dict[str, _Entry] = field(default_factory=dict)
    """By section and name, such as `users/alice`."""
    from_backup: bool = False

    def has_seen(self, stamp: Stamp) -> bool:
        return stamp.time_ms <= self.seen.get(stamp.writer, 0)


def has_history(document: bytes, deployment: str) -> bool:
    """Return whether a document has the history of this deployment."""
    return bool(_decode(document, deployment).deployment)


def begin_history(document: bytes, deployment: str, *, from_backup: bool = False) -> bytes:
    """Return a document with the same entries, and with a history unless it has one."""
    found = _decode(document, deployment)
    if not found.deployment:
        found.deployment, found.from_backup = deployment, from_backup
    return _encode(found)


def record_change(before: bytes, after: bytes, deployment: str, now: Stamp) -> bytes:
    """Return `after` with the history of `before`, to which their differences are added as one change."""
    old = _decode(before, deployment)
    stamp = Stamp(max(now.time_ms, 1 + max(old.seen.values(), default=0)), now.writer)
    new = _Document(deployment, old.seen | {stamp.writer: stamp.time_ms}, from_backup=old.from_backup)
    for name, entry in _decode(after, deployment).entries.items():
        previous = old.entries.get(name)
        if previous is None:
            new.entries[name] = _Entry(entry.value, stamp, stamp)
        elif previous.value != entry.value:
            new.entries[name] = _Entry(entry.value, previous.created, stamp)
        else:
            new.entries[name] = previous
    return _encode(new)


def merge(ours: bytes, theirs: bytes, deployment: str, *, prefer_theirs: bool) -> bytes:
    """Return the document that has the changes of both. Raise ValueError if one is invalid.

    A document without a history is older than any with one. If neither has one, `prefer_theirs` decides.
    """
    one, other = _decode(ours, deployment), _decode(theirs, deployment)
    if not one.deployment:
        return theirs if other.deployment or prefer_theirs else ours
    if not other.deployment:
        return ours
    if one.from_backup != other.from_backup:
        _rebase(*((one, other) if one.from_backup else (other, one)))
    merged = _Document(deployment, from_backup=one.from_backup and other.from_backup)
    for writer in one.seen.keys() | other.seen.keys():
        merged.seen[writer] = max(one.seen.get(writer, 0), other.seen.get(writer, 0))
    for name in one.entries.keys() | other.entries.keys():
        if candidates := [*_surviving(name, one, other), *_surviving(name, other, one)]:
            merged.entries[name] = max(candidates, key=_precedence)
    _repair(merged)
    return _encode(merged)


def _rebase(restored: _Document, original: _Document) -> None:
    """Add the changes that the original had before its history began, and that a backup from before them lacks."""
    for name, entry in original.entries.items():
        own = restored.entries.get(name)
        if entry.created == Stamp() and (own is None or own.updated == Stamp()):
            restored.entries[name] = entry


def _surviving(name: str, holder: _Document, other: _Document) -> list[_Entry]:
    """Return the holder's entry, unless the other document has removed it."""
    if (entry := holder.entries.get(name)) is None:
        return []
    is_shared = name in other.entries and other.entries[name].created == entry.created
    return [entry] if is_shared or not other.has_seen(entry.created) else []


def _precedence(entry: _Entry) -> tuple[Stamp, int, bytes]:
    """Rank the newer entry higher. Entries that are older than the history have equal stamps."""
    encoded = orjson.dumps(entry.value, option=orjson.OPT_SORT_KEYS)
    return entry.updated, -len(encoded), encoded


def _repair(merged: _Document) -> None:
    """Remove the tokens that one shard has created for a user whom another has removed."""
    access = AuthDocument.decode(_encode(merged))
    for name, token in access.tokens.items():
        if token.user not in access.users:
            del merged.entries[f"tokens/{name}"]


def _decode(document: bytes, deployment: str) -> _Document:
    """Decode a document. The history of another deployment counts as none."""
    if not document:
        return _Document()
    try:
        fields = orjson.loads(document)
        values = {f"{section}/{name}": value for section in _SECTIONS for name, value in fields[section].items()}
        if fields.get(_REQUIRED):
            values[_REQUIRED] = True
        history = fields.get("history")
        if history is None or history["deployment"] != deployment:
            return _Document(entries={name: _Entry(value) for name, value in values.items()})
        stamps = history["stamps"]
        entries = {name: _Entry(value, *map(Stamp._make, stamps.get(name, ()))) for name, value in values.items()}
        return _Document(deployment, history["seen"], entries, history.get("from_backup", False))
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"invalid document of users and roles: {error!r}") from None


def _encode(document: _Document) -> bytes:
    """Encode a document so that equal ones have equal bytes."""
    fields: dict[str, Any] = {section: {} for section in _SECTIONS}
    stamps = {}
    for path, entry in document.entries.items():
        if path == _REQUIRED:
            fields[_REQUIRED] = True
        else:
            section, _, name = path.partition("/")
            fields[section][name] = entry.value
        if entry.updated != Stamp():
            stamps[path] = [list(entry.created), list(entry.updated)]
    fields["history"] = {"deployment": document.deployment, "seen": document.seen, "stamps": stamps}
    if document.from_backup:
        fields["history"]["from_backup"] = True
    return orjson.dumps(fields, option=orjson.OPT_SORT_KEYS)
