"""Access control: a cluster's users, roles and tokens, and changes to them.

They are stored as one document in the replicated state, and each change replaces the whole document. It contains only
hashes of passwords and tokens, never the secrets.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Any, cast

import orjson

from fastkv._core.codes import (
    MAX_KEY_BYTES,
    PRIVATE_DB,
)
from fastkv._core.key_set import EVERY_DB, implied_channels
from fastkv._core.log.command import prefix_end

ADMIN = "admin"
"""The built-in role with every permission."""
RIGHTS = ("status", "log", "backup", "members", "users")
"""Permissions that are not about keys: view status and the console, read the log, take backups, change members and the
leader, and manage users.
"""
TOKEN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")
TOKEN_NAME_ALLOWED = "1 to 64 letters, digits, dots, dashes, underscores or @, beginning with a letter or a digit"

Range = tuple[bytes, bytes] | tuple[bytes, bytes, int]
"""The keys in [start, end) of the database that follows, which may be EVERY_DB, or else of database 0; see `KeySet`."""
ALL_KEYS: Range = (b"", b"")
"""All keys of every database: the only range without a database that is not in database 0."""
CHANNELS = PRIVATE_DB
"""The database of a range of pub/sub channels. Older releases keep such a range, but allow no channel for it."""
ALL_CHANNELS: Range = (b"", b"", CHANNELS)
SECURED = "secured"
EXPLICIT_CHANNELS = "explicit_channels"
"""Two fields of the encoded document, which a leader of release 0.6 would drop."""
ALL_COMMANDS, NO_COMMANDS = "+@all", "-@all"
COMMAND_RULE = re.compile(r"[+-]@?[a-z0-9._-]+(\|[a-z0-9._-]+)?")
MAX_COMMAND_RULES = 500
UserRules = tuple[tuple[str, ...], ...]
"""`Role.commands` for each role of a user that has any. The user may run what one of these roles allows."""
SHA256_PREFIX = "sha256:"
"""Precedes the stored hash of a password that Redis knew only by its SHA-256 digest. It is the hash of that digest."""
PASSWORD_NOT_FOUND = "password not found: the user does not have the password to be removed"


class AuthChangeRefusedError(Exception):
    """The change is well-formed but not allowed in the current state. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Role:
    """A set of permissions."""

    reads: tuple[Range, ...] = ()
    writes: tuple[Range, ...] = ()
    rights: frozenset[str] = frozenset()
    commands: tuple[str, ...] = ()
    """Its rules for Redis commands, such as `+@all -flushall`, if it has any. Shards that were changed apart may have
    several texts, each of which must allow a command.
    """


ADMINISTRATOR = Role((ALL_KEYS, ALL_CHANNELS), (ALL_KEYS, ALL_CHANNELS), frozenset(RIGHTS))


@dataclass(frozen=True, slots=True)
class User:
    """A user. One without a password authenticates with a token or a certificate."""

    passwords: tuple[str, ...] = ()
    """The hashes of the passwords, any of which is accepted."""
    roles: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Token:
    """A bearer token, which programs use instead of a password."""

    user: str
    sha256: str
    ends_ms: int = 0
    """Expiry in cluster time; 0 means never."""
    note: str = ""


@dataclass(frozen=True, slots=True)
class AuthDocument:
    """All users, roles and tokens of a cluster."""

    users: Mapping[str, User] = field(default_factory=dict)
    roles: Mapping[str, Role] = field(default_factory=dict)
    tokens: Mapping[str, Token] = field(default_factory=dict)
    is_required: bool = False
    """Whether `etcdctl auth enable` has turned authentication on, whatever `auth.enabled` is."""
    is_secured: bool = False
    """Whether a node with `auth.enabled` has served the cluster. No change resets it (docs/adr/0161)."""
    has_explicit_channels: bool = False
    """Otherwise, a role's keys of database 0 also grant the channels of the same names (docs/adr/0163)."""

    def with_explicit_channels(self) -> AuthDocument:
        """Return a document with the same permissions, in which keys imply no channels."""
        if self.has_explicit_channels:
            return self
        roles = {
            name: replace(role, reads=_with_implied_channels(role.reads), writes=_with_implied_channels(role.writes))
            for name, role in self.roles.items()
        }
        return replace(self, roles=roles, has_explicit_channels=True)

    def effective_role(self, name: str) -> Role:
        """Return the union of a user's roles."""
        return self.union_of(self.users.get(name, User()).roles)

    def union_of(self, names: Iterable[str]) -> Role:
        """Return the union of some roles, without their command rules. One that does not exist grants nothing."""
        roles = [ADMINISTRATOR if name == ADMIN else self.roles.get(name, Role()) for name in names]
        return Role(
            tuple(each for role in roles for each in role.reads),
            tuple(each for role in roles for each in role.writes),
            frozenset().union(*(role.rights for role in roles)),
        )

    def rules_of(self, names: Collection[str]) -> UserRules:
        """Return the command rules of a user with these roles."""
        found = (self.roles[name].commands for name in names if name in self.roles)
        return () if ADMIN in names else tuple(filter(None, found))

    @property
    def needs_protocol_12(self) -> bool:
        """Whether it has command rules or imported passwords, which a node of release 0.6 would ignore."""
        passwords = (each for user in self.users.values() for each in user.passwords)
        has_rules = any(role.commands for role in self.roles.values())
        return has_rules or any(each.startswith(SHA256_PREFIX) for each in passwords)

    def without_passwords(self) -> AuthDocument:
        """Return the document with only what decides the permissions of an authenticated client."""
        users = {name: User(roles=user.roles) for name, user in self.users.items()}
        return replace(self.with_explicit_channels(), users=users, is_secured=False)

    def encode(self) -> bytes:
        """Encode the document for the log. Keys are written as Latin-1, which maps every byte to a character."""
        roles = {
            name: {
                "reads": _encode_ranges(role.reads),
                "writes": _encode_ranges(role.writes),
                "rights": sorted(role.rights),
                **({"commands": role.commands} if role.commands else {}),
            }
            for name, role in self.roles.items()
        }
        flags = {"required": self.is_required, SECURED: self.is_secured, EXPLICIT_CHANNELS: self.has_explicit_channels}
        set_flags = {name: True for name, is_set in flags.items() if is_set}
        users = {name: encode_user(user) for name, user in self.users.items()}
        return orjson.dumps({"users": users, "roles": roles, "tokens": dict(self.tokens), **set_flags})

    @classmethod
    def decode(cls, document: bytes) -> AuthDocument:
        """Decode a document from the log. Empty input gives a document without users."""
        if not document:
            return cls()
        found = orjson.loads(document)
        return cls(
            {name: decode_user(user) for name, user in found["users"].items()},
            {name: _decode_role(role) for name, role in found["roles"].items()},
            {name: Token(**token) for name, token in found["tokens"].items()},
            found.get("required", False),
            found.get(SECURED, False),
            found.get(EXPLICIT_CHANNELS, False),
        )

    def describe(self) -> dict[str, Any]:
        """Return the document for display: without hashes, and with ranges in the form that `apply_change` takes."""
        return {
            "users": {
                name: {"roles": list(user.roles), "password": bool(user.passwords), "passwords": len(user.passwords)}
                for name, user in self.users.items()
            },
            "roles": {
                name: {
                    "read": [_format_range(each) for each in role.reads],
                    "write": [_format_range(each) for each in role.writes],
                    "rights": sorted(role.rights),
                    **({"commands": list(role.commands)} if role.commands else {}),
                }
                for name, role in {ADMIN: ADMINISTRATOR, **self.roles}.items()
            },
            "tokens": {
                name: {"user": token.user, "ends_ms": token.ends_ms or None, "note": token.note}
                for name, token in self.tokens.items()
            },
        }


def _with_implied_channels(ranges: tuple[Range, ...]) -> tuple[Range, ...]:
    return tuple(dict.fromkeys((*ranges, *implied_channels(ranges).values())))


def encode_user(user: User) -> dict[str, Any]:
    """Return a user's JSON object. The first password has its own field, as in the documents of 0.5."""
    first, *others = user.passwords or ("",)
    more = {"more_passwords": others} if others else {}
    return {"password": first, "roles": user.roles, **more}


def decode_user(encoded: Mapping[str, Any]) -> User:
    """Undo `encode_user`."""
    passwords = (encoded["password"], *encoded.get("more_passwords", ()))
    return User(tuple(filter(None, passwords)), tuple(encoded["roles"]))


def _decode_role(encoded: Mapping[str, Any]) -> Role:
    reads, writes = _decode_ranges(encoded["reads"]), _decode_ranges(encoded["writes"])
    return Role(reads, writes, frozenset(encoded["rights"]), tuple(encoded.get("commands", ())))


def _encode_ranges(ranges: tuple[Range, ...]) -> list[list[Any]]:
    return [[each[0].decode("latin-1"), each[1].decode("latin-1"), *each[2:]] for each in ranges]


def _decode_ranges(encoded: list[list[Any]]) -> tuple[Range, ...]:
    return tuple((start.encode("latin-1"), end.encode("latin-1"), *db) for start, end, *db in encoded)


def describe_range(granted: Range) -> dict[str, Any]:
    """Return any range in a form that `apply_change` takes. Keys are written as Latin-1."""
    bounds = {"start": granted[0].decode("latin-1"), "end": granted[1].decode("latin-1")}
    if granted[2:] != (CHANNELS,):
        return {**bounds, **_describe_db(granted)}
    pattern = _format_pattern(granted[0], granted[1])
    return {"channels": pattern if _bounds_of(pattern) == granted[:2] else bounds}      # keys may have implied any


def _describe_db(granted: Range) -> dict[str, int | str]:
    if len(granted) == 2:
        return {}
    return {"db": "*" if granted[2] == EVERY_DB else granted[2]}


def _format_pattern(start: bytes, end: bytes) -> str:
    """Format a prefix with a trailing `*` and a single name without."""
    return start.decode(errors="backslashreplace") + ("" if end == start + b"\0" else "*")


def _format_range(granted: Range) -> str | dict[str, Any]:
    start, end = granted[:2]
    if end not in (start + b"\0", prefix_end(start)) or granted[2:] == (CHANNELS,):
        return describe_range(granted)
    keys = _format_pattern(start, end)
    return keys if len(granted) == 2 else {"keys": keys, **_describe_db(granted)}


def _bounds_of(pattern: str) -> tuple[bytes, bytes]:
    start = pattern.removesuffix("*").encode(errors="surrogateescape")
    return start, prefix_end(start) if pattern.endswith("*") else start + b"\0"


def parse_key_range(text: str, db: int | None = None) -> Range:
    """Parse a key pattern: `app/*` is a prefix, `*` is all keys, and `app` is a single key.

    Without `db`, `*` covers every database, and any other pattern is in database 0.
    """
    start, end = _bounds_of(text)
    if len(start) > MAX_KEY_BYTES:
        raise ValueError(f"invalid key or prefix {text[:32]!r}...: {len(start)} bytes; the limit is {MAX_KEY_BYTES}")
    if db is None or (db == 0 and (start, end) != ALL_KEYS):    # this form needs no newer protocol version
        return start, end
    return start, end, db


def add_command_rule(rules: Sequence[str], rule: str) -> list[str]:
    """Return some rules with one more, and without those that it overrides by their name, as Redis lists them."""
    if rule in (ALL_COMMANDS, NO_COMMANDS):
        return [rule]
    return [*(each for each in rules if rule[1:] not in (each[1:], each[1:].partition("|")[0])), rule]


def parse_command_rules(text: str) -> list[str]:
    """Parse rules such as `+@read -keys`. Those that begin with a denial start from all commands, others from none."""
    words = text.lower().split()
    rules = [ALL_COMMANDS if words and words[0].startswith("-") else NO_COMMANDS]
    if not 0 < len(words) <= MAX_COMMAND_RULES:
        raise ValueError(f'invalid command rules: expected 1 to {MAX_COMMAND_RULES}, as in "+@all -flushall"')
    for word in words:
        if not COMMAND_RULE.fullmatch(word):
            raise ValueError(f"invalid command rule {word[:64]!r}: expected +NAME, -NAME, +@CATEGORY or -@CATEGORY")
        rules = add_command_rule(rules, word)
    return rules


# -- changes -----------------------------------------------------------------------------------------------------------


def apply_change(document: AuthDocument, request: Mapping[str, Any]) -> AuthDocument:
    """Return the document with a change, or with all those in the field `changes`.

    A change sets or removes a user, a role or a token, or adds or removes a password's hash. A request with `required`
    turns authentication on or off instead. Raises ValueError if it is malformed, and AuthChangeRefusedError if the
    current state does not allow it.
    """
    if "required" in request:
        return _switch_authentication(document, request["required"])
    after = replace(document, users=dict(document.users), roles=dict(document.roles), tokens=dict(document.tokens))
    for removes_users, changes in groupby(changes_of(request), lambda change: change.get("remove") == "user"):
        for change in changes:
            _apply_one(after, change)
        if removes_users:
            after = replace(after, tokens={key: each for key, each in after.tokens.items() if each.user in after.users})
    if _has_administrator(document) and not _has_administrator(after):
        raise AuthChangeRefusedError(f"at least one user must keep the {ADMIN} role")
    return after


def changes_of(request: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the changes of a request. Raise ValueError if they are not objects."""
    changes = request.get("changes", [request])
    if not isinstance(changes, list) or not all(isinstance(change, Mapping) for change in changes):
        raise ValueError('"changes" must be a list of objects')
    return changes


def _apply_one(document: AuthDocument, request: Mapping[str, Any]) -> None:
    """Change the caller's copy of a document in place. A copy for each change would take quadratic time."""
    users = cast(dict[str, User], document.users)
    if "add" in request or request.get("remove") in ("password", "passwords"):
        users[_string_field(request, "name")] = _change_passwords(document, request)
        return
    kind, name = _string_field(request, "set") or _string_field(request, "remove"), _string_field(request, "name")
    if kind not in ("user", "role", "token") or ("set" in request) == ("remove" in request):
        raise ValueError('exactly one of "set" and "remove" is required, and must be "user", "role" or "token"')
    _check_name(kind, name)
    entries: dict[str, Any] = getattr(document, f"{kind}s")
    if "remove" in request:
        if name not in entries:
            if kind == "token" and "." in name:     # the secret follows the dot
                raise AuthChangeRefusedError(
                    f"invalid token name: pass the part before the dot, {name.partition('.')[0]}"
                )
            raise AuthChangeRefusedError(f"{kind} {name} not found")
        del entries[name]
    else:
        entries[name] = {"user": _build_user, "role": _build_role, "token": _build_token}[kind](document, name, request)
    if kind == "role" and "remove" in request and request.get("unassign") is True:
        for key, user in users.items():
            users[key] = replace(user, roles=tuple(role for role in user.roles if role != name))


def _change_passwords(document: AuthDocument, request: Mapping[str, Any]) -> User:
    """Add or remove one password, or remove all."""
    if len(request.keys() & {"set", "add", "remove"}) > 1 or request.get("add", "password") != "password":
        raise ValueError('"add" must be "password", and cannot be combined with "set" or "remove"')
    name = _string_field(request, "name")
    stored = _string_field(request, "password")
    if name not in document.users:
        raise AuthChangeRefusedError(f"user {name} not found")
    user = document.users[name]
    if request.get("remove") == "passwords":
        passwords: tuple[str, ...] = ()
    elif not stored:
        raise ValueError('"password" is required, and must not be empty')
    elif "add" in request:
        passwords = tuple(dict.fromkeys((*user.passwords, stored)))
    elif stored in user.passwords:
        passwords = tuple(each for each in user.passwords if each != stored)
    else:
        raise AuthChangeRefusedError(PASSWORD_NOT_FOUND)
    return replace(user, passwords=passwords)


def _check_name(kind: str, name: str) -> None:
    if kind == "token" and not TOKEN_NAME.fullmatch(name):
        raise ValueError(f'"name" must be {TOKEN_NAME_ALLOWED}')
    if not name or not name.isprintable() or name != name.strip():
        raise ValueError('"name" must be printable text that is not empty, without a space at either end')


def _has_administrator(document: AuthDocument) -> bool:
    return any(ADMIN in user.roles for user in document.users.values())


def _switch_authentication(document: AuthDocument, is_required: object) -> AuthDocument:
    if not isinstance(is_required, bool):
        raise ValueError('"required" must be true or false')
    if is_required and not _has_administrator(document):
        raise AuthChangeRefusedError(f"authentication needs a user with the {ADMIN} role")
    return replace(document, is_required=is_required)


def _build_user(document: AuthDocument, name: str, request: Mapping[str, Any]) -> User:
    before = document.users.get(name, User())
    roles = _list_field(request, "roles") if "roles" in request else before.roles
    unknown = [role for role in roles if role != ADMIN and role not in document.roles]
    if unknown:
        raise AuthChangeRefusedError(f"role {', '.join(map(str, unknown))} not found")
    stored = _string_field(request, "password")
    return User((stored,) if stored else before.passwords, tuple(dict.fromkeys(roles)))


def _build_role(document: AuthDocument, name: str, request: Mapping[str, Any]) -> Role:
    if name == ADMIN:
        raise ValueError(f"the built-in {ADMIN} role cannot be changed")
    rights = frozenset(_list_field(request, "rights"))
    if not rights <= set(RIGHTS):
        raise ValueError(f'"rights" may only contain {", ".join(RIGHTS)}')
    commands = dict.fromkeys(" ".join(parse_command_rules(text)) for text in command_texts(request))
    return Role(_ranges_field(request, "read"), _ranges_field(request, "write"), rights, tuple(commands))


def command_texts(change: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the field `commands` of a role's change. It is one text of rules, or the list that `describe` returns."""
    commands = change.get("commands")
    return (commands,) if isinstance(commands, str) else _list_field(change, "commands")


def _build_token(document: AuthDocument, name: str, request: Mapping[str, Any]) -> Token:
    user, sha256, ends_ms = _string_field(request, "user"), _string_field(request, "sha256"), request.get("ends_ms", 0)
    if user not in document.users:
        raise AuthChangeRefusedError(f"user {user} not found")
    if name in document.tokens:
        raise AuthChangeRefusedError(f"token {name} already exists")
    if not re.fullmatch("[0-9a-f]{64}", sha256) or type(ends_ms) is not int:
        raise ValueError('invalid token: "sha256" must be the hex SHA-256 of its secret, and "ends_ms" an integer')
    return Token(user, sha256, ends_ms, _string_field(request, "note"))


def _ranges_field(request: Mapping[str, Any], name: str) -> tuple[Range, ...]:
    """Parse a list of patterns. A database is part of an item."""
    invalid = f'"{name}" must be a list of strings, or of objects such as {{"keys": "app/*", "db": 1}}'
    items = request.get(name, [])
    if not isinstance(items, list):
        raise ValueError(invalid)
    ranges = []
    for item in items:
        if isinstance(item, str):
            ranges.append(parse_key_range(item))
        elif isinstance(item, dict) and item.keys() == {"channels"}:
            ranges.append(_parse_channels(item["channels"], name))
        elif not _is_range_object(item):
            raise ValueError(invalid)
        elif "keys" in item:
            ranges.append(parse_key_range(item["keys"], _parse_db(item["db"], name)))
        else:
            ranges.append(_parse_bounds(item, _parse_db(item["db"], name) if "db" in item else None))
    return tuple(ranges)


def _parse_channels(channels: object, field_name: str) -> Range:
    if isinstance(channels, str):
        return parse_key_range(channels, CHANNELS)
    if isinstance(channels, dict) and channels.keys() == {"start", "end"} and _is_range_object(channels):
        return _parse_bounds(channels, CHANNELS)
    raise ValueError(f'invalid channels in "{field_name}": "channels" must be a name, or a prefix such as "news/*"')


def _parse_db(db: object, field_name: str) -> int:
    if db == "*":
        return EVERY_DB
    if type(db) is not int or not 0 <= db < PRIVATE_DB:
        expected = f'an integer from 0 to {PRIVATE_DB - 1}, or "*"'
        raise ValueError(f'invalid database in "{field_name}": "db" must be {expected}')
    return db


def _is_range_object(item: object) -> bool:
    if not isinstance(item, dict) or item.keys() not in ({"keys", "db"}, {"start", "end"}, {"start", "end", "db"}):
        return False
    return all(isinstance(value, str) for key, value in item.items() if key != "db")


def _parse_bounds(item: Mapping[str, Any], db: int | None) -> Range:
    """Parse the result of `describe_range`."""
    start, end = item["start"].encode("latin-1"), item["end"].encode("latin-1")
    if len(start) > MAX_KEY_BYTES or len(end) > MAX_KEY_BYTES + 1 or (end and end <= start):
        raise ValueError(f"invalid key range from {start[:32]!r} to {end[:32]!r}: it is empty, or a key is too long")
    return (start, end) if db is None or (db == 0 and (start, end) != ALL_KEYS) else (start, end, db)


def _list_field(request: Mapping[str, Any], name: str) -> tuple[str, ...]:
    texts = request.get(name, [])
    if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
        raise ValueError(f'"{name}" must be a list of strings')
    return tuple(texts)


def _string_field(request: Mapping[str, Any], name: str) -> str:
    text = request.get(name, "")
    if not isinstance(text, str):
        raise ValueError(f'"{name}" must be a string')
    return text
