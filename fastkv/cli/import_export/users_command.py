"""`fastkv user import`: brings the users of a Redis along."""

import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from fastkv.cli.import_export.connections import resp_client
from fastkv.cli.options import cluster_options
from fastkv.cli.output import Exit, exit_on_error, print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.errors import ChangeRefused, OutcomeUnknown, PermissionDenied
from fastkv.import_export.records import BadImportError
from fastkv.import_export.redis.redis_source import RedisSource
from fastkv.import_export.redis.redis_url import names_server
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.import_export.redis.users import RedisUser, UserImport, import_user, parse_users
from fastkv.wire.resp import ReplyError


@click.command(name="import")
@click.argument("source")
@click.option("--replace", "may_replace", is_flag=True, help="Replace the users that exist, with their passwords.")
@cluster_options
@shard_scope(Scope.ALL)
def import_users(source: str, may_replace: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Import the users of a Redis, with their passwords and rules.

    SOURCE is an ACL file, or the URL of a running Redis, whose password is read from REDISCLI_AUTH.

    Each user and each rule that fastkv cannot express is named. A user is imported without such a rule only if it then
    has fewer permissions. Disabled users and those without a password are never imported.

    Exit status: 0 everything was imported, 1 some users or rules were left behind.

    \b
    Example:
      fastkv user import redis://localhost:6379
      fastkv user import users.acl --replace
    """
    result = UserImport()
    with exit_on_error(as_json=as_json), resp_client(endpoints, timeout_s) as client:
        users = [each for each in _read_users(source, timeout_s) if not each.is_unconfigured]
        existing = _call_acl(client, "USERS")
        for user in users:
            if user.name in existing and not may_replace:
                result.left_behind.append(f"user {user.label} is not imported, because it exists: pass --replace")
            else:
                import_user(user, partial(_call_acl, client, "SETUSER"), result)
    if as_json:
        print_json({"imported": result.imported, "left_behind": result.left_behind})
    else:
        for line in result.left_behind:
            click.echo(line, err=True)
        click.echo(f"{len(result.imported):,} of {len(users):,} users imported")
    sys.exit(Exit.FAILED if result.left_behind else Exit.DONE)


def _call_acl(client: RespClient, word: str, *arguments: bytes) -> Any:
    """Execute a subcommand. Raise ReplyError if its arguments are refused, and FastKVError for any other failure."""
    try:
        return client.run(0, lambda node: node.call("ACL", word, *arguments), writes=bool(arguments), what="a user")
    except ReplyError as error:
        code, _, text = str(error).partition(" ")
        if code == "ERR" and arguments:
            raise
        raise {"NOPERM": PermissionDenied, "UNCERTAIN": OutcomeUnknown}.get(code, ChangeRefused)(text) from None


def _read_users(source: str, timeout_s: float) -> list[RedisUser]:
    if not names_server(source):
        return parse_users(Path(source).read_bytes().splitlines(), source)
    redis = RedisSource(source, timeout_s)
    if (users := redis.users()) is None:
        raise BadImportError(f"{redis.name} refuses to list its users: allow ACL LIST, or pass its ACL file")
    return users


def describe_users_left(redis: RedisSource) -> str:
    """Return a warning for an import of keys if the server has users, or else an empty string."""
    remedy = "`fastkv user import` brings them along"
    if (users := redis.users()) is None:
        return f"users are not imported, and Redis does not let this user check for any; {remedy}"
    labels = [each.label for each in users if not each.is_unconfigured]
    return f"this command does not import Redis' users ({', '.join(labels)}); {remedy}" if labels else ""
