"""The ACL command: fastkv's users and roles in the terms of Redis. No reply contains a password hash."""

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import filterfalse, islice

from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.denials import redis_command_denied
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations.command_spec import CATEGORIES, CONTAINER, Spec
from fastkv.api.redis.acl.acl_rules import Selector, escape_name, selectors_of
from fastkv.api.redis.acl.command_edit import CommandEdit
from fastkv.api.redis.command_table import Command, find, help_command, unsupported, with_engine_subcommands
from fastkv.api.redis.commands import acl_changes
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.commands.command_flags import categories_of
from fastkv.api.redis.commands.connection_commands import DEFAULT_USER, user_name
from fastkv.api.redis.messaging.pubsub import may_subscribe
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL
from fastkv.api.redis.replies import OK, CommandError, Reply, printable
from fastkv.api.redis.session import Session
from fastkv.kv.auth import ADMIN, AuthDocument, User
from fastkv.service.requests.slices import in_chunks, pause

Table = Mapping[bytes, Command]

OPEN_DEFAULT = User(roles=(ADMIN,))
"""The user `default` while clients do not have to authenticate, whichever users are stored."""
HIDDEN_PASSWORD = b"(redacted)"
SUBSCRIPTIONS = {"subscribe": CHANNEL, "psubscribe": PATTERN, "ssubscribe": SHARD_CHANNEL}
UNDECLARED_KEYS = frozenset({"copy", "flushall", "flushdb", "move", "sort", "sort_ro"})
"""Besides scans and scripts, the commands that may access other keys or databases than those of their key arguments."""
COMPARISONS = {b"ifeq", b"ifne", b"ifdeq", b"ifdne"}
READING_OPTIONS = {"set": ({b"get", *COMPARISONS}, 3), "delex": (COMPARISONS, 2), "zadd": ({b"incr"}, 2)}
"""The options with which a write-only command reveals a value, and the position of its first option."""
DEFAULT_LOG_ENTRIES = 10
MAX_PASSWORD_BITS = 4096


async def _access(session: Session) -> AuthDocument:
    """Return the current users and roles. The caller has confirmed its permissions."""
    if session.service.auth_enabled:
        return session.service.access.with_explicit_channels()
    await session.confirm_state()
    access = session.service.access.with_explicit_channels()
    return replace(access, users={**access.users, DEFAULT_USER.decode(): OPEN_DEFAULT})


def _check_count(arguments: Sequence[bytes], word: str) -> None:
    if len(arguments) > 1:
        raise CommandError(f"ERR unknown subcommand or wrong number of arguments for '{word}'. Try ACL HELP.")


async def whoami(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL WHOAMI: return the connection's user."""
    return user_name(session)


async def users(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL USERS: list the names of all users."""
    return [name.encode() for name in sorted((await _access(session)).users)]


async def generate_password(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL GENPASS [bits]: return a random password, by default of 256 bits."""
    _check_count(arguments, "genpass")
    bits = parse_int64(arguments[0]) if arguments else 256
    if not 0 < bits <= MAX_PASSWORD_BITS:
        raise CommandError(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to "
            f"{MAX_PASSWORD_BITS}"
        )
    digits = (bits + 3) // 4
    return secrets.token_hex(digits)[:digits].encode()


async def denials(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL LOG [count|RESET]: list or clear this node's latest failed authentications and denied commands."""
    _check_count(arguments, "log")
    entries = session.clients.denials.entries
    if arguments and arguments[0].lower() == b"reset":
        entries.clear()
        return OK
    count = parse_int64(arguments[0]) if arguments else DEFAULT_LOG_ENTRIES
    return [
        {
            b"count": seen.total,
            b"reason": denial.reason.encode(),
            b"context": denial.context.encode(),
            b"object": denial.text,
            b"username": denial.user,
            b"age-seconds": round(time.time() - seen.last_at, 3),
            b"client-info": seen.client.encode(),
            b"entry-id": seen.entry_id,
            b"timestamp-created": int(1000 * seen.first_at),
            b"timestamp-last-updated": int(1000 * seen.last_at),
        }
        for denial, seen in islice(reversed(entries.items()), max(0, count))
    ]


async def _find_denied(names: Sequence[bytes], is_allowed: Callable[[bytes], bool]) -> bytes | None:
    async for chunk in in_chunks(names):
        if (denied := next(filterfalse(is_allowed, chunk), None)) is not None:
            return denied
    return None


async def _find_denied_key(grants: Grants, command: Command, arguments: Sequence[bytes], db: int) -> bytes | None:
    """Return a key that the command may not access, or None. Raise CommandError if only its handler could tell."""
    if grants.covers_everything(KeyAccess.READS) and grants.covers_everything(KeyAccess.WRITES):
        return None
    keys = command.keys.find(arguments) or ()
    if not command.has(CommandTrait.SCANS | CommandTrait.RUNS_SCRIPT) and command.name not in UNDECLARED_KEYS:
        unreadable = await _find_denied(keys, lambda key: grants.covers(KeyAccess.READS, key, key + b"\0", db))
        unwritable = await _find_denied(keys, lambda key: grants.covers(KeyAccess.WRITES, key, key + b"\0", db))
        if not command.writes:
            return unreadable
        reading, first = READING_OPTIONS.get(command.name, (set(), len(arguments)))
        options = arguments[first:-2] if command.name == "zadd" else arguments[first:]      # not its last member
        if command.has(CommandTrait.WRITE_ONLY) and all(each.lower() not in reading for each in options):
            return unwritable
        if len(keys) == 1 or (unreadable is None and unwritable is None):
            return unwritable if unreadable is None else unreadable
    raise CommandError(
        f"ERR ACL DRYRUN cannot tell which permissions '{command.name}' needs with these arguments; run it as that user"
    )


def _commands_of(session: Session, access: AuthDocument, name: str) -> str:
    roles = access.users[name].roles
    catalog = session.service.catalog
    return CommandEdit(catalog, access.rules_of(roles), access.union_of(roles).rights).describe()


def _flags_of(user: User) -> list[str]:
    return ["on", "nopass", "sanitize-payload"] if user is OPEN_DEFAULT else ["on", "sanitize-payload"]


def _format_selector(selector: Selector, commands: str) -> str:
    """Return a selector's rules. Redis has no rule for databases, and Valkey's default is all of them."""
    databases = "" if selector.databases == "alldbs" else selector.databases
    return " ".join(filter(None, (selector.keys, selector.channels or "resetchannels", databases, commands)))


async def list_users(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL LIST: describe each user in one line."""
    access = await _access(session)
    lines = []
    for name in sorted(access.users):
        commands = _commands_of(session, access, name)
        first, *others = (_format_selector(each, commands) for each in selectors_of(access.effective_role(name)))
        rules = " ".join([*_flags_of(access.users[name]), first, *(f"({each})" for each in others)])
        lines.append(b"user %b %b" % (escape_name(name).encode(), rules.encode("latin-1")))
        await pause()
    return lines


async def get_user(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ACL GETUSER name: describe a user's roles and permissions."""
    await session.confirm_permissions()
    if arguments[0] != session.caller.name.encode() or session.caller.revoked:
        session.require_permission("users")
    access = await _access(session)
    name = arguments[0].decode(errors="replace")
    if name not in access.users:
        return None
    commands = _commands_of(session, access, name)

    def describe(selector: Selector) -> dict[bytes, Reply]:
        fields = {"commands": commands, **selector._asdict()}
        return {field.encode(): rules.encode("latin-1") for field, rules in fields.items()}

    first, *others = map(describe, selectors_of(access.effective_role(name)))
    return {
        b"flags": [each.encode() for each in _flags_of(access.users[name])],
        b"passwords": [HIDDEN_PASSWORD] * len(access.users[name].passwords),
        **first,
        b"selectors": others,
        b"roles": " ".join(map(escape_name, access.users[name].roles)).encode(),
    }


class _Descriptions:
    """The subcommands that need the table of all commands."""

    def __init__(self, table: Table) -> None:
        self._table = table

    async def categories(self, session: Session, arguments: Sequence[bytes]) -> Reply:
        """ACL CAT [category]: list the categories, or the commands in one."""
        _check_count(arguments, "cat")
        if not arguments:
            return [name.encode() for name in CATEGORIES]
        category = arguments[0].lower().decode(errors="replace")
        if category not in CATEGORIES:
            raise CommandError(f"ERR Unknown category '{printable(arguments[0])}'")
        return [name for name, each in with_engine_subcommands(self._table).items() if category in categories_of(each)]

    async def dry_run(self, session: Session, arguments: Sequence[bytes]) -> Reply:
        """ACL DRYRUN user command [argument …]: report whether a user may run a command in the selected database."""
        access = await _access(session)
        name = arguments[0].decode(errors="replace")
        words = arguments[1:]
        if name not in access.users:
            raise CommandError(f"ERR User '{printable(arguments[0])}' not found")
        if words[0].lower() not in self._table:
            raise CommandError(f"ERR Command '{printable(words[0])}' not found")
        command, role, grants = find(self._table, words), access.effective_role(name), Grants(name)
        grants.replace(role.reads, role.writes)
        rules = session.service.catalog.resolve(access.rules_of(access.users[name].roles))
        subcommand = words[1] if command.engine and words[1:] else b""
        if rules is not None and (full_name := rules.find_denied(command.name.encode(), subcommand)):
            return redis_command_denied(name, full_name)
        if command.permission not in ("", *role.rights):
            return redis_command_denied(name, command.name.encode())
        noun, denied = b"channel", None
        if command.publishes:
            denied = None if grants.covers_channels(KeyAccess.WRITES, words[1], words[1] + b"\0") else words[1]
        elif (kind := SUBSCRIPTIONS.get(command.name)) is not None:
            databases = session.service.config.limits.databases
            denied = await _find_denied(words[1:], lambda each: may_subscribe(grants, each, kind, databases))
        elif command.in_engine:
            noun, denied = b"key", await _find_denied_key(grants, command, words, session.require_db())
        if denied is None:
            return OK
        return b"User %b has no permissions to access the '%b' %b" % (arguments[0], denied, noun)


def build_commands(table: Table) -> Sequence[Command]:
    """Return the descriptors of ACL and its subcommands."""
    descriptions = _Descriptions(table)
    subcommands = (
        Command("acl|cat", -2, Spec(flags="noscript loading stale"), on_session=descriptions.categories),
        Command(
            "acl|deluser",
            -3,
            Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
            on_session=acl_changes.delete_users,
            permission="users",
        ),
        Command(
            "acl|dryrun", -4, Spec(flags="noscript loading stale"), on_session=descriptions.dry_run, permission="users"
        ),
        Command("acl|genpass", -2, Spec(flags="noscript loading stale"), on_session=generate_password),
        Command("acl|getuser", 3, Spec(flags="admin noscript loading stale"), on_session=get_user),
        Command("acl|list", 2, Spec(flags="noscript loading stale"), on_session=list_users, permission="users"),
        Command("acl|log", -2, Spec(flags="noscript loading stale"), on_session=denials, permission="users"),
        Command(
            "acl|setuser",
            -3,
            Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
            on_session=acl_changes.set_user,
            permission="users",
        ),
        Command("acl|users", 2, Spec(flags="noscript loading stale"), on_session=users, permission="users"),
        Command("acl|whoami", 2, Spec(flags="noscript loading stale"), on_session=whoami),
    )
    return (
        Command("acl", -2, CONTAINER, group=True),
        *subcommands,
        help_command("acl", subcommands, "`fastkv user`, `fastkv role` and `fastkv token` also change users."),
        unsupported(
            "acl|load",
            2,
            Spec(flags="admin noscript loading stale"),
            "there is no ACL file, so use `fastkv user set` and `fastkv role set`",
        ),
        unsupported(
            "acl|save",
            2,
            Spec(flags="admin noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
            "ACL SETUSER and `fastkv user set` store each change on all nodes",
        ),
    )
