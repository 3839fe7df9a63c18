"""`fastkv user`, `fastkv role` and `fastkv token`: access control."""

import hashlib
import secrets
import sys
import time
from typing import Any

import click
from click.core import ParameterSource

from fastkv.cli.client_factory import connect
from fastkv.cli.import_export.users_command import import_users
from fastkv.cli.options import Duration, cluster_options
from fastkv.cli.output import Exit, exit_on_error, fail, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.import_export.formats.expiry import LATEST_S
from fastkv.wire.access import UNREACHED_FIELDS, describe_unreached

SECRET_BYTES = 32
ADMIN = "admin"
LAST_DB = 254


@click.group()
def user() -> None:
    """Manage the users of a cluster that has authentication enabled.

    \b
    Example:
      fastkv user init alice
      fastkv user set bob --role reader
      fastkv user list
    """


@user.command()
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def init(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Create the first user, NAME, with the admin role.

    Prompts for a password, or reads it from the first line of standard input. Until a user exists, the cluster accepts
    only this command, and only from root or the node's user on a node's machine, or from a client with a certificate.

    \b
    Example:
      fastkv user init alice
      fastkv user init alice < password.txt
    """
    request = {"set": "user", "name": name, "roles": [ADMIN], "password": _password(name), "first": True}
    _change_rules(request, endpoints, timeout_s, as_json, credentials=b"")      # no user exists yet to authenticate as


@user.command(name="set")
@click.argument("name")
@click.option("--role", "roles", multiple=True, help="A role for the user. Repeatable; replaces the current roles.")
@click.option("--password", "new_password", is_flag=True, help="Replace all passwords with one from a prompt or stdin.")
@cluster_options
@shard_scope(Scope.ALL)
def set_user(
    name: str, roles: tuple[str, ...], new_password: bool, endpoints: str, timeout_s: float, as_json: bool
) -> None:
    """Create or update a user.

    A user without a password authenticates with a token, or with a client certificate for that name.

    \b
    Example:
      fastkv user set bob --role reader --password
      fastkv user set backup-job --role backups
    """
    request: dict[str, Any] = {"set": "user", "name": name}
    if roles:
        request["roles"] = list(roles)
    if new_password:
        request["password"] = _password(name)
    _change_rules(request, endpoints, timeout_s, as_json)


@user.command(name="add-password")
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def add_password(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Give a user another password. The current ones stay valid.

    Prompts for the password, or reads it from the first line of standard input.

    \b
    Example:
      fastkv user add-password web < new.txt
    """
    _change_rules({"add": "password", "name": name, "password": _password(name)}, endpoints, timeout_s, as_json)


@user.command(name="remove-password")
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def remove_password(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove one of a user's passwords.

    Prompts for the password, or reads it from the first line of standard input. If you do not know it, pass the one to
    keep to `fastkv user set NAME --password`.

    \b
    Example:
      fastkv user remove-password web < old.txt
    """
    request = {"remove": "password", "name": name, "password": _password(name, is_new=False)}
    _change_rules(request, endpoints, timeout_s, as_json)


@user.command(name="remove")
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def remove_user(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove a user and their tokens.

    The user's open connections lose all permissions. With shards, any of them accepts the change, and the command
    fails if it has not reached all.

    \b
    Example:
      fastkv user remove bob
    """
    _change_rules({"remove": "user", "name": name}, endpoints, timeout_s, as_json)


user.add_command(import_users)


@user.command(name="list")
@cluster_options
@shard_scope(Scope.ALL)
def list_users(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List users, their roles and the number of their passwords.

    \b
    Example:
      fastkv user list --json
    """
    _list("users", ("user", "roles", "passwords"), endpoints, timeout_s, as_json)


@click.group()
def role() -> None:
    """Manage roles and their permissions.

    \b
    Example:
      fastkv role set reader --read 'app/*'
      fastkv role list
    """


@role.command(name="set")
@click.argument("name")
@click.option("--read", multiple=True, metavar="KEYS", help="Allow reading a key or a prefix ('app/*'). Repeatable.")
@click.option("--write", multiple=True, metavar="KEYS", help="Allow writing and deleting a key or prefix. Repeatable.")
@click.option(
    "--db", "databases", multiple=True, type=click.IntRange(0, LAST_DB), metavar="N",
    envvar="FASTKV_DB", show_envvar=True,
    help="Apply --read and --write to this database only. Repeatable. Without it, '*' covers every database, and "
    "other keys are in database 0.",
)  # fmt: skip
@click.option(
    "--channel", "channels", multiple=True, metavar="NAME",
    help="Allow publishing and subscribing to a Redis channel or a prefix ('news/*'), in any database. Repeatable.",
)  # fmt: skip
@click.option(
    "--commands", multiple=True, metavar="RULES",
    help="Allow or deny Redis commands, with the rules of ACL SETUSER, such as '+@read' or '+@all -@dangerous'. They "
    "also restrict the other APIs. Repeatable.",
)  # fmt: skip
@click.option(
    "--right", "rights", multiple=True, type=click.Choice(["status", "log", "backup", "members", "users"]),
    help="Grant a cluster permission: status (metrics and console), log, backup, members (also leadership "
    "transfer) or users. Repeatable.",
)  # fmt: skip
@cluster_options
@shard_scope(Scope.ALL)
def set_role(
    name: str,
    read: tuple[str, ...],
    write: tuple[str, ...],
    databases: tuple[int, ...],
    channels: tuple[str, ...],
    commands: tuple[str, ...],
    rights: tuple[str, ...],
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Create or replace a role.

    Keys grant no channels. The built-in role `admin` has every permission.

    \b
    Example:
      fastkv role set app --read 'app/*' --write 'app/*'
      fastkv role set watcher --read '*' --right status
      fastkv role set cache --db 1 --read '*' --write '*'
      fastkv role set news --channel 'news/*'
      fastkv role set worker --read '*' --write '*' --commands '+@all -@dangerous'
    """
    is_explicit = click.get_current_context().get_parameter_source("databases") is ParameterSource.COMMANDLINE
    if is_explicit and not (read or write):
        raise click.UsageError("--db requires --read or --write; --right and --channel apply to the whole cluster")

    def ranges(patterns: tuple[str, ...]) -> list[Any]:
        keys = [{"keys": each, "db": db} for db in databases for each in patterns] if databases else patterns
        return [*keys, *({"channels": each} for each in channels)]

    request = {"set": "role", "name": name, "read": ranges(read), "write": ranges(write), "rights": list(rights)}
    _change_rules(request | ({"commands": " ".join(commands)} if commands else {}), endpoints, timeout_s, as_json)


@role.command(name="remove")
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def remove_role(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove a role. Its users keep their other roles.

    \b
    Example:
      fastkv role remove watcher
    """
    _change_rules({"remove": "role", "name": name}, endpoints, timeout_s, as_json)


@role.command(name="list")
@cluster_options
@shard_scope(Scope.ALL)
def list_roles(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List roles and their permissions.

    \b
    Example:
      fastkv role list
    """
    _list("roles", ("role", "read", "write", "rights", "commands"), endpoints, timeout_s, as_json)


@click.group()
def token() -> None:
    """Manage access tokens, which programs use instead of a password.

    \b
    Example:
      fastkv token create backup-job --ttl 90d
      fastkv token list
    """


@token.command()
@click.argument("user_name", metavar="USER")
@click.option("--ttl", "ttl_s", type=Duration(), metavar="TIME", help="The token's lifetime, such as 12h or 90d.")
@click.option("--note", default="", help="A description of the token's purpose.")
@cluster_options
@shard_scope(Scope.ALL)
def create(
    user_name: str, ttl_s: float | None, note: str, endpoints: str, timeout_s: float, as_json: bool
) -> None:
    """Create and print a token for USER. It is shown only once and cannot be recovered.

    \b
    Example:
      fastkv token create backup-job --ttl 90d --note "nightly backups"
    """
    name, secret = secrets.token_hex(6), secrets.token_urlsafe(SECRET_BYTES)
    expires_ms = 0 if ttl_s is None else int((time.time() + ttl_s) * 1000)
    sha256 = hashlib.sha256(secret.encode()).hexdigest()
    request = {"set": "token", "name": name, "user": user_name, "sha256": sha256, "ends_ms": expires_ms, "note": note}
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        response = kv.admin({"do": "rules", **request})
    created = {"token": f"{name}.{secret}", "ends_ms": expires_ms or None}
    if not as_json:
        click.echo(created["token"])
    _require_reached(response, as_json, **created)
    if as_json:
        print_json(created)


@token.command(name="remove")
@click.argument("name")
@cluster_options
@shard_scope(Scope.ALL)
def remove_token(name: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove a token. NAME is the part of the token before the dot.

    \b
    Example:
      fastkv token remove 3f9a01c2b7de
    """
    _change_rules({"remove": "token", "name": name}, endpoints, timeout_s, as_json)


@token.command(name="list")
@cluster_options
@shard_scope(Scope.ALL)
def list_tokens(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List tokens, without their secrets.

    \b
    Example:
      fastkv token list
    """
    _list("tokens", ("token", "user", "ends_ms", "note"), endpoints, timeout_s, as_json)


def _password(name: str, *, is_new: bool = True) -> str:
    """Prompt for a password on a terminal, twice if it is new; otherwise read the first line of standard input."""
    if sys.stdin.isatty():
        prompt = f"{'new' if is_new else 'old'} password for {name}"
        return str(click.prompt(prompt, hide_input=True, confirmation_prompt=is_new, err=True))
    try:
        password = sys.stdin.buffer.readline().decode().rstrip("\r\n")
    except UnicodeDecodeError:      # its message quotes a byte of the password
        raise click.UsageError("the password is not valid UTF-8") from None
    if not password:
        raise click.UsageError("no password given: expected it on the first line of standard input")
    return password


def _change_rules(request: dict[str, Any], endpoints: str, timeout_s: float, as_json: bool, **options: Any) -> None:
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, **options) as kv:
        response = kv.admin({"do": "rules", **request})
    _require_reached(response, as_json)
    if as_json:
        print_json({"done": True})
    else:
        click.echo(f"{request.get('set') or request.get('add') or request['remove']} {request['name']}: done")


def _require_reached(response: dict[str, Any], as_json: bool, **result: Any) -> None:
    """Exit with an error if a shard or a site lacks a change that is done."""
    if message := describe_unreached(response):
        unreached = {name: response[name] for name in UNREACHED_FIELDS if name in response}
        fail(message, "FAILED", Exit.FAILED, as_json=as_json, **unreached, **result)


def _list(what: str, columns: tuple[str, ...], endpoints: str, timeout_s: float, as_json: bool) -> None:
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        found = kv.admin({"do": "access"})[what]
    if as_json:
        print_json({what: found})
        return

    def cell(column: str, value: Any) -> str:
        if column == "ends_ms":
            return _format_expiry(value)
        if column in ("read", "write"):
            value = [each if isinstance(each, str) else _format_keys(each) for each in value]
        return ", ".join(map(str, value)) if isinstance(value, list) else "" if value is None else str(value)

    rows = [((name, *(cell(column, each.get(column)) for column in columns[1:])), None) for name, each in found.items()]
    print_table(["expires" if column == "ends_ms" else column for column in columns], rows)


def _format_keys(granted: dict[str, Any]) -> str:
    if (channels := granted.get("channels")) is not None:
        return f"{channels if isinstance(channels, str) else _format_bounds(channels)} (channels)"
    keys = granted["keys"] if "keys" in granted else _format_bounds(granted)
    return f"{keys} (db {granted.get('db', 0)})"


def _format_bounds(bounds: dict[str, Any]) -> str:
    return f"[{bounds['start']!r}, {bounds['end']!r})"


def _format_expiry(unix_ms: int | None) -> str:
    """Format a token's expiry as a date in UTC."""
    if not unix_ms:
        return "never"
    date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(min(max(unix_ms // 1000, 0), LATEST_S)))
    return f"{date} (expired)" if unix_ms <= time.time() * 1000 else date
