"""The history by which shards and sites merge their users, roles and tokens (docs/adr/0105, 0176).

It is the field `history` of the encoded `AuthDocument`:

    deployment   the shards that it belongs to, or `sites`
    seen         the newest change of each writer that the document includes
    stamps       for each entry, the change that created it and the one that last set it
    added        for each list in an entry, the changes that added its items, unless that was the entry's last one
    from_backup  present if it began on a restored shard, whose entries may be older than those of another history

A change is stamped `[time, writer]`. An entry that one document lacks was removed there if that document has seen its
creation, and is new otherwise. So a removal wins, even over a concurrent update, and leaves no tombstone. The
same holds for the items of an entry: passwords, a user's roles, and a role's ranges and rights. A role's command
rules restrict it, so it keeps those that either side has added.

A user's passwords are an entry of their own, so that changing them does not compete with a change of its roles.

An implied channel that is written into a role gets the stamp of the keys that implied it. Every shard thus converts a
document alike, and a shard that has removed the channel has already seen it.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any, NamedTuple

import orjson

from fastkv._core.key_set import implied_channels
from fastkv.kv.auth import EXPLICIT_CHANNELS, SECURED, AuthDocument, User, decode_user, encode_user

SITES = "sites"
"""Takes the place of the deployment in a cluster that has sites, and has never been a shard."""
_SECTIONS = ("users", "roles", "tokens")
_REQUIRED = "required"
_PASSWORDS = "passwords"
_COMMANDS = "commands"
"""A list that a role omits if it is empty."""
_PERMANENT_FLAGS = (SECURED, EXPLICIT_CHANNELS)
"""Fields that no change resets, so they need no stamps."""


class Stamp(NamedTuple):
    """Identifies a change, and orders it after all that its writer had seen."""

    time_ms: int = 0
    writer: str = ""


class _Entry(NamedTuple):
    """A user's roles or passwords, a role or a token.

    One that is older than the history has empty stamps, which all documents have seen.
    """

    value: dict[str, Any]
    created: Stamp = Stamp()
    updated: Stamp = Stamp()
    added: Mapping[str, list[list[Any]]] = {}
    """For a list in `value`, `[time, writer, count]` for each run of items that one change has added."""

    @property
    def lists(self) -> list[str]:
        return [name for name, value in self.value.items() if isinstance(value, list)]

    def items_of(self, name: str) -> dict[Hashable, Stamp]:
        """Return the items of a list, each with the change that added it."""
        items = [tuple(item) if isinstance(item, list) else item for item in self.value.get(name, ())]
        runs = self.added.get(name, [[*self.updated, len(items)]])
        stamps = (Stamp(time_ms, writer) for time_ms, writer, count in runs for _ in range(count))
        return dict(zip(items, stamps, strict=True))

    def with_items(self, lists: Mapping[str, Mapping[Hashable, Stamp]]) -> _Entry:
        """Return the entry with other items in all of its lists."""
        value = dict(self.value)
        added = {}
        for name, items in lists.items():
            value[name] = [list(item) if isinstance(item, tuple) else item for item in items]
            if set(items.values()) - {self.updated}:
                added[name] = [[*stamp, len(list(run))] for stamp, run in groupby(items.values())]
        if value.get(_COMMANDS) == []:
            del value[_COMMANDS]
        return _Entry(value, self.created, self.updated, added)


@dataclass
class _Document:
    deployment: str = ""
    """Empty if it has no history."""
    seen: dict[str, int] = field(default_factory=dict)
    entries: dict[str, _Entry] = field(default_factory=dict)
    """By section and name, such as `users/alice`."""
    from_backup: bool = False
    flags: frozenset[str] = frozenset()
    """Those of `_PERMANENT_FLAGS` that are set."""

    def has_seen(self, stamp: Stamp) -> bool:
        return stamp.time_ms <= self.seen.get(stamp.writer, 0)

    def adopt_flags(self, flags: frozenset[str]) -> None:
        """Set another document's flags, and convert the roles if they require it."""
        if EXPLICIT_CHANNELS in flags - self.flags:
            for path, entry in self.entries.items():
                if path.startswith("roles/"):
                    self.entries[path] = _with_implied_channels(entry)
        self.flags |= flags


def _with_implied_channels(role: _Entry) -> _Entry:
    lists = {name: role.items_of(name) for name in role.lists}
    for ranges in lists["reads"], lists["writes"]:
        for keys, channels in implied_channels(each for each in ranges if isinstance(each, tuple)).items():
            ranges.setdefault(channels, ranges[keys])
    return role.with_items(lists)


def deployment_of(document: bytes) -> str:
    """Return the deployment whose history a document has, or an empty string. Raise ValueError if it is invalid."""
    try:
        history = orjson.loads(document).get("history") if document else None
        return "" if history is None else str(history["deployment"])
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"invalid document of users and roles: {error!r}") from None


def has_history(document: bytes, deployment: str) -> bool:
    """Return whether a document has the history of this deployment."""
    return deployment_of(document) == deployment


def begin_history(document: bytes, deployment: str, *, from_backup: bool = False) -> bytes:
    """Return a document with the same entries, and with a history unless it has one."""
    found = _decode(document, deployment)
    if not found.deployment:
        found.deployment, found.from_backup = deployment, from_backup
    return _encode(found)


def record_change(before: bytes, after: bytes, deployment: str, now: Stamp) -> bytes:
    """Return `after` with the history of `before`, to which their differences are added as one change."""
    old, changed = _decode(before, deployment), _decode(after, deployment)
    old.adopt_flags(changed.flags)
    stamp = Stamp(max(now.time_ms, 1 + max(old.seen.values(), default=0)), now.writer)
    new = _Document(deployment, old.seen | {stamp.writer: stamp.time_ms}, from_backup=old.from_backup, flags=old.flags)
    for name, entry in changed.entries.items():
        previous = old.entries.get(name)
        if previous is None:
            new.entries[name] = _Entry(entry.value, stamp, stamp)
        elif previous.value != entry.value:
            new.entries[name] = _update(previous, entry.value, stamp)
        else:
            new.entries[name] = previous
    return _encode(new)


def _update(previous: _Entry, value: dict[str, Any], stamp: Stamp) -> _Entry:
    """Return an entry with a new value. The items that it had before keep their stamps."""
    entry = _Entry(value, previous.created, stamp)
    lists = {}
    for name in entry.lists:
        before = previous.items_of(name)
        lists[name] = {item: before.get(item, stamp) for item in entry.items_of(name)}
    return entry.with_items(lists)


def merge(ours: bytes, theirs: bytes, deployment: str, *, prefer_theirs: bool) -> bytes:
    """Return the document that has the changes of both. Raise ValueError if one is invalid.

    A document without a history is older than any with one. If neither has one, `prefer_theirs` decides.
    """
    one, other = _decode(ours, deployment), _decode(theirs, deployment)
    if not one.deployment:
        return theirs if other.deployment or prefer_theirs else ours
    if not other.deployment:
        return ours
    one.adopt_flags(other.flags)
    other.adopt_flags(one.flags)
    if one.from_backup != other.from_backup:
        _rebase(*((one, other) if one.from_backup else (other, one)))
    merged = _Document(deployment, from_backup=one.from_backup and other.from_backup, flags=one.flags)
    for writer in one.seen.keys() | other.seen.keys():
        merged.seen[writer] = max(one.seen.get(writer, 0), other.seen.get(writer, 0))
    for name in one.entries.keys() | other.entries.keys():
        if (entry := _merge_entry(name, one, other)) is not None:
            merged.entries[name] = entry
    _repair(merged)
    return _encode(merged)


def _rebase(restored: _Document, original: _Document) -> None:
    """Add the changes that the original had before its history began, and that a backup from before them lacks."""
    for name, entry in original.entries.items():
        own = restored.entries.get(name)
        if entry.created == Stamp() and (own is None or own.updated == Stamp()):
            restored.entries[name] = entry


def _merge_entry(path: str, one: _Document, other: _Document) -> _Entry | None:
    """Return the later of two entries, without the items that the other has removed. Passwords add up instead."""
    if one.entries.get(path) == other.entries.get(path):
        return one.entries[path]
    holders = [holder for holder, peer in ((one, other), (other, one)) if _survives(path, holder, peer)]
    if not holders:
        return None
    later = max(holders, key=lambda holder: _precedence(holder.entries[path]))
    earlier = other if later is one else one
    created = max(holder.entries[path].created for holder in holders)      # the same for both entries of a user
    entry = later.entries[path]._replace(created=created)
    if path not in earlier.entries or entry.updated == earlier.entries[path].updated == Stamp():
        return entry
    if path.startswith(_PASSWORDS) and len(holders) == 2:
        return entry.with_items({_PASSWORDS: _merge_passwords(path, later, earlier)})
    lists = {name: _surviving_items(path, name, later, earlier) for name in entry.lists}
    if len(holders) == 2 and (rules := _surviving_items(path, _COMMANDS, earlier, later)):
        lists[_COMMANDS] = dict(sorted((rules | lists.get(_COMMANDS, {})).items(), key=lambda each: each[1]))
    return entry.with_items(lists)


def _survives(path: str, holder: _Document, other: _Document) -> bool:
    """Return whether the holder has an entry that the other document has not removed."""
    if (entry := holder.entries.get(path)) is None:
        return False
    is_shared = path in other.entries and other.entries[path].created == entry.created
    return is_shared or not other.has_seen(entry.created)


def _surviving_items(path: str, name: str, holder: _Document, other: _Document) -> dict[Hashable, Stamp]:
    """Return the items of the holder's list that the other document has not removed."""
    theirs = other.entries[path].items_of(name)
    return {
        item: max(stamp, theirs.get(item, stamp))
        for item, stamp in holder.entries[path].items_of(name).items()
        if item in theirs or not other.has_seen(stamp)
    }


def _merge_passwords(path: str, later: _Document, earlier: _Document) -> dict[Hashable, Stamp]:
    """Return the passwords of both, oldest first. A document that has only new ones has replaced all older ones."""
    passwords: dict[Hashable, Stamp] = {}
    replaced = Stamp()
    for holder, other in (later, earlier), (earlier, later):
        passwords |= _surviving_items(path, _PASSWORDS, holder, other)
        stamps = holder.entries[path].items_of(_PASSWORDS).values()
        if stamps and not any(map(other.has_seen, stamps)):
            replaced = max(replaced, min(stamps))
    return {stored: stamp for stored, stamp in sorted(passwords.items(), key=lambda each: each[1]) if stamp >= replaced}


def _precedence(entry: _Entry) -> tuple[Stamp, int, bytes]:
    """Rank the newer entry higher. Entries that are older than the history have equal stamps."""
    encoded = orjson.dumps([entry.value, entry.added], option=orjson.OPT_SORT_KEYS)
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
        for name, encoded in fields["users"].items():
            user = decode_user(encoded)
            values[f"users/{name}"] = {"roles": list(user.roles)}
            values[f"{_PASSWORDS}/{name}"] = {_PASSWORDS: list(user.passwords)}
        if fields.get(_REQUIRED):
            values[_REQUIRED] = {}
        flags = frozenset(filter(fields.get, _PERMANENT_FLAGS))
        history = fields.get("history")
        if history is None or history["deployment"] != deployment:
            return _Document(entries={name: _Entry(value) for name, value in values.items()}, flags=flags)
        entries = {path: _decode_entry(path, value, history) for path, value in values.items()}
        return _Document(deployment, history["seen"], entries, history.get("from_backup", False), flags)
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"invalid document of users and roles: {error!r}") from None


def _decode_entry(path: str, value: dict[str, Any], history: Mapping[str, Any]) -> _Entry:
    stamps = history["stamps"]
    created, updated = stamps.get(path) or stamps.get(_owner_of(path)) or ((), ())
    return _Entry(value, Stamp(*created), Stamp(*updated), history.get("added", {}).get(path, {}))


def _owner_of(path: str) -> str:
    """Return the entry whose stamps this one has unless it lists its own: the user for passwords, or else itself."""
    return "users" + path.removeprefix(_PASSWORDS) if path.startswith(_PASSWORDS) else path


def _encode(document: _Document) -> bytes:
    """Encode a document so that equal ones have equal bytes."""
    fields: dict[str, Any] = {section: {} for section in _SECTIONS} | dict.fromkeys(document.flags, True)
    stamps = {}
    for path, entry in document.entries.items():
        section, _, name = path.partition("/")
        implied = Stamp()
        if section == _REQUIRED:
            fields[_REQUIRED] = True
        elif section == _PASSWORDS:
            owner = document.entries[_owner_of(path)]
            fields["users"][name] = encode_user(User(tuple(entry.value[_PASSWORDS]), tuple(owner.value["roles"])))
            implied = owner.updated
        elif section != "users":
            fields[section][name] = entry.value
        if entry.updated != implied:
            stamps[path] = [list(entry.created), list(entry.updated)]
    fields["history"] = {"deployment": document.deployment, "seen": document.seen, "stamps": stamps}
    if added := {path: entry.added for path, entry in document.entries.items() if entry.added}:
        fields["history"]["added"] = added
    if document.from_backup:
        fields["history"]["from_backup"] = True
    return orjson.dumps(fields, option=orjson.OPT_SORT_KEYS)
