"""Access control: a cluster's users, roles and tokens, and changes to them.

They are stored as one document in the replicated state, and each change replaces the whole document. It contains only
hashes of passwords and tokens, never the secrets.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import orjson

from fastkv._core.codes import (
    AUTH_MIN_VERSION,
    DATABASE_MIN_VERSION,
    LARGE_KEY_MIN_VERSION,
    LOGINS_MIN_VERSION,
    MAX_KEY_BYTES,
    OLD_KEY_BYTES,
    PRIVATE_DB,
)
from fastkv._core.frontend.acl import Grants
from fastkv._core.log.command import prefix_end

ADMIN = "admin"
"""The built-in role with every permission."""
RIGHTS = ("status", "log", "backup", "members", "users")
"""Permissions that are not about keys: view status and the console, read the log, take backups, change members and the
leader, and manage users.
"""
MAX_NAME_BYTES = 255
"""The limit for the name of a user or a role."""
TOKEN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")
TOKEN_NAME_ALLOWED = "1 to 64 letters, digits, dots, dashes, underscores or @, beginning with a letter or a digit"

Range = tuple[bytes, bytes] | tuple[bytes, bytes, int]
"""The keys in [start, end) of the database that follows, or else of database 0. An empty end means unbounded."""
ALL_KEYS: Range = (b"", b"")
"""All keys of every database: the only range without a database that is not limited to database 0."""
CHANNELS = PRIVATE_DB
"""The database of a range of pub/sub channels. Older releases keep such a range, but allow no channel for it."""


class AuthChangeRefusedError(Exception):
    """The change is well-formed but not allowed in the current state. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Role:
    """A set of permissions."""

    reads: tuple[Range, ...] = ()
    writes: tuple[Range, ...] = ()
    rights: frozenset[str] = frozenset()


ADMINISTRATOR = Role((ALL_KEYS,), (ALL_KEYS,), frozenset(RIGHTS))


@dataclass(frozen=True, slots=True)
class User:
    """A user. One without a password authenticates with a token or a certificate."""

    password: str = ""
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

    def effective_role(self, name: str) -> Role:
        """Return the union of a user's roles."""
        user = self.users.get(name, User())
        roles = [ADMINISTRATOR if role == ADMIN else self.roles.get(role, Role()) for role in user.roles]
        return Role(
            tuple(each for role in roles for each in role.reads),
            tuple(each for role in roles for each in role.writes),
            frozenset().union(*(role.rights for role in roles)),
        )

    @property
    def min_version(self) -> int:
        """The protocol version that all nodes need to decode this document."""
        granted = [each for role in self.roles.values() for each in (*role.reads, *role.writes)]
        if any(len(each[0]) > OLD_KEY_BYTES or len(each[1]) > OLD_KEY_BYTES + 1 for each in granted):
            return LARGE_KEY_MIN_VERSION
        if self.is_required:
            return LOGINS_MIN_VERSION
        names_database = any(len(each) > 2 for each in granted)
        return DATABASE_MIN_VERSION if names_database else AUTH_MIN_VERSION

    def encode(self) -> bytes:
        """Encode the document for the log. Keys are written as Latin-1, which maps every byte to a character."""
        roles = {
            name: {
                "reads": _encode_ranges(role.reads),
                "writes": _encode_ranges(role.writes),
                "rights": sorted(role.rights),
            }
            for name, role in self.roles.items()
        }
        required = {"required": True} if self.is_required else {}
        return orjson.dumps({"users": dict(self.users), "roles": roles, "tokens": dict(self.tokens), **required})

    @classmethod
    def decode(cls, document: bytes) -> AuthDocument:
        """Decode a document from the log. Empty input gives a document without users."""
        if not document:
            return cls()
        found = orjson.loads(document)
        return cls(
            {name: User(user["password"], tuple(user["roles"])) for name, user in found["users"].items()},
            {
                name: Role(_decode_ranges(role["reads"]), _decode_ranges(role["writes"]), frozenset(role["rights"]))
                for name, role in found["roles"].items()
            },
            {name: Token(**token) for name, token in found["tokens"].items()},
            found.get("required", False),
        )

    def describe(self) -> dict[str, Any]:
        """Return the document for display: without hashes, and with ranges in the form that `apply_change` takes."""
        return {
            "users": {
                name: {"roles": list(user.roles), "password": bool(user.password)} for name, user in self.users.items()
            },
            "roles": {
                name: {
                    "read": [_format_range(each) for each in role.reads],
                    "write": [_format_range(each) for each in role.writes],
                    "rights": sorted(role.rights),
                }
                for name, role in {ADMIN: ADMINISTRATOR, **self.roles}.items()
            },
            "tokens": {
                name: {"user": token.user, "ends_ms": token.ends_ms or None, "note": token.note}
                for name, token in self.tokens.items()
            },
        }


def _encode_ranges(ranges: tuple[Range, ...]) -> list[list[Any]]:
    return [[each[0].decode("latin-1"), each[1].decode("latin-1"), *each[2:]] for each in ranges]


def _decode_ranges(encoded: list[list[Any]]) -> tuple[Range, ...]:
    return tuple((start.encode("latin-1"), end.encode("latin-1"), *db) for start, end, *db in encoded)


def describe_range(granted: Range) -> dict[str, Any]:
    """Return any range in a form that `apply_change` takes. Keys are written as Latin-1."""
    if granted[2:] == (CHANNELS,):
        return {"channels": _format_pattern(granted[0], granted[1])}
    return dict(zip(("start", "end", "db"), _encode_ranges((granted,))[0], strict=False))


def _format_pattern(start: bytes, end: bytes) -> str:
    """Format a prefix with a trailing `*` and a single name without."""
    return start.decode(errors="backslashreplace") + ("" if end == start + b"\0" else "*")


def _format_range(granted: Range) -> str | dict[str, Any]:
    start, end = granted[:2]
    if end not in (start + b"\0", prefix_end(start)) or granted[2:] == (CHANNELS,):
        return describe_range(granted)
    keys = _format_pattern(start, end)
    return keys if len(granted) == 2 else {"keys": keys, "db": granted[2]}


def parse_key_range(text: str, db: int | None = None) -> Range:
    """Parse a key pattern: `app/*` is a prefix, `*` is all keys, and `app` is a single key.

    Without `db`, `*` covers every database, and any other pattern is in database 0.
    """
    start = text.removesuffix("*").encode(errors="surrogateescape")
    if len(start) > MAX_KEY_BYTES:
        raise ValueError(f"invalid key or prefix {text[:32]!r}...: {len(start)} bytes; the limit is {MAX_KEY_BYTES}")
    end = prefix_end(start) if text.endswith("*") else start + b"\0"
    if db is None or (db == 0 and (start, end) != ALL_KEYS):    # this form needs no newer protocol version
        return start, end
    return start, end, db


# -- changes -----------------------------------------------------------------------------------------------------------


def apply_change(document: AuthDocument, request: Mapping[str, Any]) -> AuthDocument:
    """Return the document with one user, role or token set or removed, or with authentication turned on or off.

    Raises ValueError if the request is malformed, and AuthChangeRefusedError if the current state does not allow it.
    """
    if "required" in request:
        return _switch_authentication(document, request["required"])
    kind, name = _string_field(request, "set") or _string_field(request, "remove"), _string_field(request, "name")
    if kind not in ("user", "role", "token") or ("set" in request) == ("remove" in request):
        raise ValueError('exactly one of "set" and "remove" is required, and must be "user", "role" or "token"')
    _check_name(kind, name)
    entries: dict[str, Any] = dict(getattr(document, f"{kind}s"))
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
    changed: dict[str, Any] = {f"{kind}s": entries}
    after = replace(document, **changed)
    if kind == "user" and "remove" in request:
        after = replace(after, tokens={key: token for key, token in after.tokens.items() if token.user != name})
    if kind == "role" and "remove" in request and request.get("unassign") is True:
        kept = {key: tuple(role for role in user.roles if role != name) for key, user in after.users.items()}
        after = replace(after, users={key: replace(user, roles=kept[key]) for key, user in after.users.items()})
    if _has_administrator(document) and not _has_administrator(after):
        raise AuthChangeRefusedError(f"at least one user must keep the {ADMIN} role")
    for user_name, user in after.users.items():
        is_affected = (kind == "user" and user_name == name) or (kind == "role" and name in user.roles)
        if is_affected and (excess := exceeds_range_limits(after.effective_role(user_name))):
            raise AuthChangeRefusedError(f"the roles of user {user_name} exceed the key range limits: {excess}")
    return after


def _check_name(kind: str, name: str) -> None:
    if kind == "token" and not TOKEN_NAME.fullmatch(name):
        raise ValueError(f'"name" must be {TOKEN_NAME_ALLOWED}')
    if not name.isprintable() or name != name.strip() or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
        raise ValueError(f'"name" must be 1 to {MAX_NAME_BYTES} bytes of printable text, without a space at either end')


def _has_administrator(document: AuthDocument) -> bool:
    return any(ADMIN in user.roles for user in document.users.values())


def _switch_authentication(document: AuthDocument, is_required: object) -> AuthDocument:
    if not isinstance(is_required, bool):
        raise ValueError('"required" must be true or false')
    if is_required and not _has_administrator(document):
        raise AuthChangeRefusedError(f"authentication needs a user with the {ADMIN} role")
    return replace(document, is_required=is_required)


def exceeds_range_limits(role: Role) -> str:
    """Return how a role exceeds the front end's ACL limits, if it does. Every node must load what is in the log."""
    try:
        Grants().replace(role.reads, role.writes)
    except ValueError as error:
        return str(error)
    return ""


def _build_user(document: AuthDocument, name: str, request: Mapping[str, Any]) -> User:
    before = document.users.get(name, User())
    roles = _list_field(request, "roles") if "roles" in request else before.roles
    unknown = [role for role in roles if role != ADMIN and role not in document.roles]
    if unknown:
        raise AuthChangeRefusedError(f"role {', '.join(map(str, unknown))} not found")
    return User(_string_field(request, "password") or before.password, tuple(dict.fromkeys(roles)))


def _build_role(document: AuthDocument, name: str, request: Mapping[str, Any]) -> Role:
    if name == ADMIN:
        raise ValueError(f"the built-in {ADMIN} role cannot be changed")
    rights = frozenset(_list_field(request, "rights"))
    if not rights <= set(RIGHTS):
        raise ValueError(f'"rights" may only contain {", ".join(RIGHTS)}')
    return Role(_ranges_field(request, "read"), _ranges_field(request, "write"), rights)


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
    """Parse a list of patterns. A database is part of an item, because an older leader would ignore a new field."""
    invalid = f'"{name}" must be a list of strings, or of objects such as {{"keys": "app/*", "db": 1}}'
    items = request.get(name, [])
    if not isinstance(items, list):
        raise ValueError(invalid)
    ranges = []
    for item in items:
        if isinstance(item, str):
            ranges.append(parse_key_range(item))
        elif isinstance(item, dict) and item.keys() == {"channels"} and isinstance(item["channels"], str):
            ranges.append(parse_key_range(item["channels"], CHANNELS))
        elif not _is_range_object(item):
            raise ValueError(invalid)
        elif type(db := item.get("db", 0)) is not int or not 0 <= db < PRIVATE_DB:
            raise ValueError(f'invalid database in "{name}": "db" must be an integer from 0 to {PRIVATE_DB - 1}')
        else:
            ranges.append(parse_key_range(item["keys"], db) if "keys" in item else _parse_bounds(item))
    return tuple(ranges)


def _is_range_object(item: object) -> bool:
    if not isinstance(item, dict) or item.keys() not in ({"keys", "db"}, {"start", "end"}, {"start", "end", "db"}):
        return False
    return all(isinstance(value, str) for key, value in item.items() if key != "db")


def _parse_bounds(item: Mapping[str, Any]) -> Range:
    """Parse the result of `describe_range`."""
    start, end = item["start"].encode("latin-1"), item["end"].encode("latin-1")
    if len(start) > MAX_KEY_BYTES or len(end) > MAX_KEY_BYTES + 1 or (end and end <= start):
        raise ValueError(f"invalid key range from {start[:32]!r} to {end[:32]!r}: it is empty, or a key is too long")
    db = item.get("db")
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
