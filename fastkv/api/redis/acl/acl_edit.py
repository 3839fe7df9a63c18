"""Translates the rules of ACL SETUSER into changes of a user and of that user's own role, `acl:NAME`.

The rules apply in order, as in Redis. If roles cannot express the result, the error names the rule that caused it.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.key_set import EVERY_DB
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.declarations.command_spec import CATEGORIES
from fastkv.api.redis.acl.acl_rules import EVERY_KEY, as_in_redis, denied_commands, right_of
from fastkv.api.redis.command_table import Command, with_engine_subcommands
from fastkv.api.redis.commands.command_flags import categories_of
from fastkv.api.redis.replies import CommandError, printable
from fastkv.kv.auth import (
    ADMIN,
    ADMINISTRATOR,
    ALL_CHANNELS,
    ALL_KEYS,
    CHANNELS,
    AuthDocument,
    Range,
    Role,
    User,
    describe_range,
)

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
"""Redis' own text."""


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

    def __init__(self, access: AuthDocument, name: str, table: Mapping[bytes, Command]) -> None:
        self._channel_scopes: set[Scope] = {(CHANNELS,)} if access.has_explicit_channels else {(), (0,), (CHANNELS,)}
        """The scopes that grant channels."""
        self._access = access = access.with_explicit_channels()
        self._name = name
        self._table = table
        self._own_name = OWN_ROLE_PREFIX + name
        held = access.users.get(name, User()).roles
        self._had_admin = ADMIN in held
        self._shared = [role for role in held if role in access.roles and role != self._own_name]
        own = access.union_of(role for role in held if role in (ADMIN, self._own_name))
        self._reads = Ranges(own.reads)
        self._writes = Ranges(own.writes)
        shared = access.union_of(self._shared)
        self._shared_scopes = set(Ranges((*shared.reads, *shared.writes)).by_scope)
        self._denied = dict.fromkeys(denied_commands(table, access.effective_role(name)), b"")
        """The commands that need a right and are not allowed, each with the rule that has denied it."""
        self._last_command_rule = b""
        self._password_changes: list[Change] = []
        self._unresolved: dict[str, CommandError] = {}
        """The errors that a later rule can still prevent, by the state that roles cannot express."""
        self._original = self._own_role(), list(self._shared)
        if name not in access.users:
            self._unresolved["off"] = _unsupported(b"off", "every user is enabled, so a new one needs 'on'")
            self._deny_all(b"-@all")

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
        self._deny_all(rule)

    # -- passwords -----------------------------------------------------------------------------------------------------

    def _change_password(self, rule: bytes) -> None:
        if rule.startswith((b"#", b"!")):
            raise _unsupported(rule, "passwords are stored as Argon2 hashes: pass the password after '>' or '<'")
        try:
            password = rule[1:].decode()
        except UnicodeDecodeError:
            password = ""
        if not password:
            raise _unsupported(rule, "a password must be valid UTF-8, and not empty")
        action = "add" if rule.startswith(b">") else "remove"
        self._password_changes.append({action: "password", "name": self._name, "password": password})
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

    def _deny_all(self, rule: bytes) -> None:
        self._denied = dict.fromkeys(denied_commands(self._table, Role()), rule)
        self._unresolved["-@all"] = _unsupported(rule, "roles restrict keys, not commands, so a user needs '+@all'")

    def _change_commands(self, rule: bytes, word: bytes) -> None:
        self._last_command_rule = rule
        if word == b"+@all":
            self._denied.clear()
            self._unresolved.pop("-@all", None)
        elif word == b"-@all":
            self._deny_all(rule)
        elif word.startswith(b"+"):
            for command in self._find_commands(rule, word[1:]):
                self._denied.pop(command.name, None)
            if "-@all" in self._unresolved:
                reason = "roles restrict keys, not commands: use '+@all', with '%R~' for keys that are only read"
                raise _unsupported(rule, reason)
        else:
            commands = self._find_commands(rule, word[1:])
            if allowed := [each.name for each in commands if not right_of(each)]:
                rights = " ".join(f"-{name}" for name in denied_commands(self._table, Role()))
                reason = f"roles cannot deny '{min(allowed)}'. These rules withhold all rights: {rights}"
                raise _unsupported(rule, reason)
            self._denied |= {each.name: rule for each in commands}

    def _find_commands(self, rule: bytes, name: bytes) -> list[Command]:
        """Return the commands that a name or a category stands for, except those that fail or do nothing."""
        known = with_engine_subcommands(self._table)
        category = name.removeprefix(b"@").decode(errors="replace")
        if name.startswith(b"@") and category in CATEGORIES:
            found = [each for each in known.values() if category in categories_of(each)]
        elif name in known:
            found = [each for full, each in known.items() if name in (full, full.partition(b"|")[0])]
        else:
            raise refusal(rule, "Unknown command or category name in ACL")
        return [each for each in found if not (each.group or each.remedy or each.name.endswith("|help"))]

    def _rights(self) -> frozenset[str]:
        """Return the rights whose commands are allowed. Raise CommandError if only some of a right's commands are."""
        rights = set()
        for right in ADMINISTRATOR.rights:
            names = sorted(each.name for each in self._table.values() if right_of(each) == right)
            rules = [self._denied[name] for name in names if name in self._denied]
            if not rules:
                rights.add(right)
            elif len(rules) < len(names):
                reason = f"the right '{right}' allows all or none of {', '.join(names)}"
                raise _unsupported(rules[0] or self._last_command_rule, reason)
            elif right in self._access.union_of(self._shared).rights:
                raise self._from_other_roles(rules[0])
        return frozenset(rights)

    # -- the result ----------------------------------------------------------------------------------------------------

    def _own_role(self) -> Role:
        role = Role(_join_all_keys(self._reads), _join_all_keys(self._writes), self._rights())
        if role == ADMINISTRATOR:
            return role
        return Role(role.reads, role.writes, role.rights - self._access.union_of(self._shared).rights)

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
