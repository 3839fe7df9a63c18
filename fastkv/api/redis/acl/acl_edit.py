"""Translates the rules of ACL SETUSER into changes of a user and of that user's own role, `acl:NAME`.

The rules apply in order, as in Redis. If roles cannot express the result, the error names the rule that caused it.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.key_set import EVERY_DB
from fastkv._core.log.command import prefix_end
from fastkv.api.redis.acl.acl_rules import EVERY_KEY, as_in_redis
from fastkv.api.redis.acl.command_edit import CommandEdit
from fastkv.api.redis.replies import CommandError, printable
from fastkv.kv.auth import (
    ADMIN,
    ADMINISTRATOR,
    ALL_CHANNELS,
    ALL_COMMANDS,
    ALL_KEYS,
    CHANNELS,
    AuthDocument,
    Range,
    Role,
    User,
    describe_range,
)
from fastkv.service.access.command_catalog import CommandCatalog
from fastkv.service.access.passwords import SHA256_DIGEST

Change = dict[str, Any]
Scope = tuple[int, ...]
"""What follows the bounds of a range: its database, EVERY_DB or CHANNELS, or nothing for database 0."""

OWN_ROLE_PREFIX = "acl:"
ALIASES = {b"allkeys": b"~*", b"allchannels": b"&*", b"allcommands": b"+@all", b"nocommands": b"-@all"}
KEY_RULE = re.compile(rb"(?:%([RW]+))?~(.*)", re.IGNORECASE | re.DOTALL)
NAME_OR_PREFIX = re.compile(rb"((?:[^*?\[\\]|\\.)*+)(\**)", re.DOTALL)
ESCAPED = re.compile(rb"\\(.)", re.DOTALL)
SECRET_RULES = (b">", b"<", b"#", b"!")
SYNTAX_ERROR = "Syntax error"
AFTER_EVERYTHING = (
    "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not have any effect. Try "
    "'reset{0}' to start with an empty list of {1}"
)
INVALID_DIGEST = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
"""These are Redis' own texts."""


def refusal(rule: bytes, reason: str) -> CommandError:
    """Return the error for a rule, without the password in it."""
    shown = rule[:1] + b"..." if rule.startswith(SECRET_RULES) else rule
    return CommandError(f"ERR Error in ACL SETUSER modifier '{printable(shown)}': {reason}")


def _unsupported(rule: bytes, reason: str) -> CommandError:
    return refusal(rule, f"not supported, because {reason}; nothing was changed")


def plan_removal(access: AuthDocument, names: Iterable[str]) -> list[Change]:
    """Return the changes that remove these users, and their own roles unless another user has them."""
    removed = sorted(access.users.keys() & set(names))
    kept_roles = {role for name in access.users.keys() - removed for role in access.users[name].roles}
    roles = {OWN_ROLE_PREFIX + name for name in removed} & access.roles.keys() - kept_roles
    return [{"remove": "user", "name": name} for name in removed] + [{"remove": "role", "name": each} for each in roles]


class Ranges:
    """Distinct ranges by scope, so that no rule has to visit them all."""

    def __init__(self, ranges: Iterable[Range]) -> None:
        self.by_scope: dict[Scope, dict[Range, None]] = {}
        for granted in as_in_redis(ranges):
            self.add(granted)

    def __contains__(self, granted: Range) -> bool:
        return granted in self.by_scope.get(granted[2:], ())

    def __iter__(self) -> Iterator[Range]:
        return chain.from_iterable(self.by_scope[scope] for scope in sorted(self.by_scope))

    def add(self, granted: Range) -> None:
        """Add a range, unless it is present."""
        self.by_scope.setdefault(granted[2:], {})[granted] = None


class UserEdit:
    """A user while rules are applied. The own role includes `admin`; the other roles are shared, and never change."""

    def __init__(self, access: AuthDocument, name: str, catalog: CommandCatalog) -> None:
        self._channel_scopes: set[Scope] = {(CHANNELS,)} if access.has_explicit_channels else {(), (0,), (CHANNELS,)}
        """The scopes that grant channels."""
        self._access = access = access.with_explicit_channels()
        self._name = name
        self._catalog = catalog
        self._own_name = OWN_ROLE_PREFIX + name
        held = access.users.get(name, User()).roles
        self._had_admin = ADMIN in held
        self._shared = [role for role in held if role in access.roles and role != self._own_name]
        own = access.union_of(role for role in held if role in (ADMIN, self._own_name))
        self._reads = Ranges(own.reads)
        self._writes = Ranges(own.writes)
        shared = access.union_of(self._shared)
        self._shared_scopes = set(Ranges((*shared.reads, *shared.writes)).by_scope)
        self._commands = CommandEdit(catalog, access.rules_of(held), access.union_of(held).rights)
        own_rules = access.rules_of([role for role in held if role in (ADMIN, self._own_name)])
        overrides_shared = self._had_admin and access.rules_of(self._shared)
        self._original_commands = (ALL_COMMANDS,) if overrides_shared else own_rules[0] if own_rules else ()
        self._last_command_rule = b""
        self._password_changes: list[Change] = []
        self._unresolved: dict[str, CommandError] = {}
        """The errors that a later rule can still prevent, by the state that roles cannot express."""
        self._original = self._own_role(), list(self._shared)
        if name not in access.users:
            self._unresolved["off"] = _unsupported(b"off", "every user is enabled, so a new one needs 'on'")
            self._change_commands(b"-@all", b"-@all")

    def apply(self, rule: bytes) -> None:
        """Apply one rule. Raise CommandError if it is invalid or not supported."""
        word = ALIASES.get(rule.lower(), rule)
        if word.startswith(SECRET_RULES):
            self._change_password(rule)
        elif word.startswith((b"+", b"-")):
            self._change_commands(rule, word.lower())
        elif word.startswith(b"&"):
            self._add_channels(rule, word[1:])
        elif found := KEY_RULE.fullmatch(word):
            self._add_keys(rule, (found[1] or b"RW").upper(), found[2])
        elif word.startswith((b"(", b"db=")):
            raise _unsupported(rule, "selectors and single databases need a role: use `fastkv role set --db`")
        elif word:
            self._apply_flag(rule)

    def _apply_flag(self, rule: bytes) -> None:
        match rule.lower():
            case b"on":
                self._unresolved.pop("off", None)
            case b"off":
                self._unresolved["off"] = _unsupported(rule, "every user is enabled: use ACL DELUSER")
            case b"nopass":
                self._remove_passwords()
                self._unresolved["nopass"] = _unsupported(rule, "every user needs a password, token or certificate")
            case b"resetpass":
                self._remove_passwords()
            case b"resetkeys":
                self._remove_ranges(rule, channels=False)
            case b"resetchannels":
                self._remove_ranges(rule, channels=True)
            case b"reset":
                self._reset(rule)
            case b"alldbs" | b"clearselectors":
                if self._scopes() - {(EVERY_DB,), (CHANNELS,)}:
                    raise _unsupported(rule, "the user has permissions on single databases: start with 'reset'")
            case b"sanitize-payload":
                pass        # RESTORE always validates its payload
            case b"skip-sanitize-payload":
                raise _unsupported(rule, "RESTORE always validates its payload")
            case _:
                raise refusal(rule, SYNTAX_ERROR)

    def _reset(self, rule: bytes) -> None:
        self._shared.clear()
        self._shared_scopes.clear()
        self._reads.by_scope.clear()
        self._writes.by_scope.clear()
        self._remove_passwords()
        self._unresolved["off"] = _unsupported(rule, "every user is enabled, so 'on' must follow")
        self._change_commands(rule, b"-@all")

    # -- passwords -----------------------------------------------------------------------------------------------------

    def _change_password(self, rule: bytes) -> None:
        try:
            password = rule[1:].decode()
        except UnicodeDecodeError:
            password = ""
        if (is_digest := rule.startswith((b"#", b"!"))) and not SHA256_DIGEST.fullmatch(password):
            raise refusal(rule, INVALID_DIGEST)
        if not password:
            raise _unsupported(rule, "a password must be valid UTF-8, and not empty")
        action = "add" if rule.startswith((b">", b"#")) else "remove"
        change = {action: "password", "name": self._name, "password": password, "is_sha256": is_digest}
        self._password_changes.append(change)
        if action == "add":
            self._unresolved.pop("nopass", None)

    def _remove_passwords(self) -> None:
        self._unresolved.pop("nopass", None)
        self._password_changes.append({"remove": "passwords", "name": self._name})

    # -- keys and channels ---------------------------------------------------------------------------------------------

    def _add_keys(self, rule: bytes, letters: bytes, pattern: bytes) -> None:
        granted = (*_parse_pattern(rule, pattern), EVERY_DB)
        if granted == EVERY_KEY and set(letters) == set(b"RW"):
            self._discard((EVERY_DB,))
        elif EVERY_KEY in self._reads and EVERY_KEY in self._writes:
            raise refusal(rule, AFTER_EVERYTHING.format("keys", "patterns"))
        if b"R" in letters:
            self._reads.add(granted)
        if b"W" in letters:
            self._writes.add(granted)

    def _add_channels(self, rule: bytes, pattern: bytes) -> None:
        start, end = _parse_pattern(rule, pattern)
        granted = (start, end, CHANNELS)
        if start.decode(errors="replace").encode() != start or (end == start + b"\0" and start.endswith(b"*")):
            raise _unsupported(rule, "a role's channel must be valid UTF-8, and its name cannot end with '*'")
        if granted == ALL_CHANNELS:
            self._discard((CHANNELS,))
        elif ALL_CHANNELS in self._reads and ALL_CHANNELS in self._writes:
            raise refusal(rule, AFTER_EVERYTHING.format("channels", "channels"))
        self._reads.add(granted)
        self._writes.add(granted)

    def _discard(self, scope: Scope) -> None:
        self._reads.by_scope.pop(scope, None)
        self._writes.by_scope.pop(scope, None)

    def _scopes(self) -> set[Scope]:
        """Return the scopes in which any of the user's roles grants something."""
        return {*self._reads.by_scope, *self._writes.by_scope, *self._shared_scopes}

    def _remove_ranges(self, rule: bytes, *, channels: bool) -> None:
        """Remove all keys, or all channels. Keys of database 0 that another tool has granted stay."""
        for scope in self._scopes() - {(), (0,)}:
            if (scope == (CHANNELS,)) == channels:
                self._discard(scope)
        left = self._scopes()
        if left & self._channel_scopes if channels else left - {(CHANNELS,)}:
            raise self._from_other_roles(rule)

    def _from_other_roles(self, rule: bytes) -> CommandError:
        roles = ", ".join(self._shared or [self._own_name])
        return _unsupported(rule, f"the roles {roles} grant this: use `fastkv role set`, or start with 'reset'")

    # -- commands ------------------------------------------------------------------------------------------------------

    def _change_commands(self, rule: bytes, word: bytes) -> None:
        text = word.decode(errors="replace")
        if not self._catalog.is_known(text):
            command = text.partition("|")[0]
            if command.startswith("+") and self._catalog.named_by(command) == {command[1:]}:
                raise _unsupported(rule, "a rule cannot depend on a command's first argument")
            raise refusal(rule, "Unknown command or category name in ACL")
        self._commands.apply(text)
        self._last_command_rule = rule

    def _own_commands(self) -> tuple[str, ...]:
        """Return the rules for the own role. Raise CommandError if the shared roles would allow more."""
        if not self._last_command_rule:
            return self._original_commands
        rules, shared = self._commands.rules, self._access.rules_of(self._shared)
        own = (" ".join(rules),)
        allows_more = self._catalog.denied_to((own, *shared)) != self._catalog.denied_by(rules)
        if allows_more or not self._access.union_of(self._shared).rights <= self._commands.rights:
            raise self._from_other_roles(self._last_command_rule)
        return () if rules == [ALL_COMMANDS] and not shared else own

    # -- the result ----------------------------------------------------------------------------------------------------

    def _own_role(self) -> Role:
        rights = frozenset(self._commands.rights)
        role = Role(_join_all_keys(self._reads), _join_all_keys(self._writes), rights, self._own_commands())
        if role == ADMINISTRATOR:
            return role
        return replace(role, rights=rights - self._access.union_of(self._shared).rights)

    def changes(self) -> list[Change]:
        """Return the changes for one `rules` request. Raise CommandError if roles cannot express the result."""
        for error in self._unresolved.values():
            raise error
        own = self._own_role()
        if self._name in self._access.users and (own, self._shared) == self._original:
            return self._password_changes
        others = [name for name, user in self._access.users.items() if self._own_name in user.roles]
        if others := [name for name in others if name != self._name]:
            raise CommandError(f"ERR cannot change role {self._own_name}, because user {others[0]} has it too")
        user = {"set": "user", "name": self._name}
        if own == Role() or (own == ADMINISTRATOR and self._had_admin):
            roles = [*self._shared, ADMIN] if own == ADMINISTRATOR else self._shared
            unused = [{"remove": "role", "name": self._own_name}] if self._own_name in self._access.roles else []
            return [{**user, "roles": roles}, *unused, *self._password_changes]
        role = {
            "set": "role",
            "name": self._own_name,
            "read": list(map(describe_range, own.reads)),
            "write": list(map(describe_range, own.writes)),
            "rights": sorted(own.rights),
            "commands": list(own.commands),
        }
        return [role, {**user, "roles": [*self._shared, self._own_name]}, *self._password_changes]


def _parse_pattern(rule: bytes, pattern: bytes) -> tuple[bytes, bytes]:
    """Return the range of a glob that is one name or a prefix."""
    if re.search(rb"[\s\0]", pattern):
        raise refusal(rule, SYNTAX_ERROR)
    found = NAME_OR_PREFIX.fullmatch(pattern)
    if found is None:
        raise _unsupported(rule, "a role grants names and prefixes, so the only wildcard is a final '*'")
    start = ESCAPED.sub(rb"\1", found[1])
    if len(start) > MAX_KEY_BYTES:
        raise _unsupported(rule, f"it is longer than the longest key, {MAX_KEY_BYTES} bytes")
    return start, prefix_end(start) if found[2] else start + b"\0"


def _join_all_keys(ranges: Ranges) -> tuple[Range, ...]:
    """Give all keys with all channels the form that they have in the role `admin`."""
    return (ALL_KEYS, ALL_CHANNELS) if EVERY_KEY in ranges and ALL_CHANNELS in ranges else tuple(ranges)
