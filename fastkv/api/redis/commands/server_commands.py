"""Server commands: WAIT and others."""

from collections.abc import Sequence

from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv.api.redis.command_table import Command, unsupported
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.replies import CommandError, Reply
from fastkv.api.redis.session import Session

NO_RDB_FILE = (
    "every write is already on disk, and a node writes no dump.rdb. Use `fastkv snapshot save FILE` for a backup, or "
    "`fastkv export --format rdb FILE`"
)
NO_REPLICAS = "use `fastkv member add` to add a node, or `fastkv import --follow` to copy from Redis"
NO_MODULES = "fastkv loads no modules. JSON is built in. Use FUNCTION LOAD for Lua code"


async def wait(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WAIT replicas timeout: return the minimum number of replicas that have this connection's writes on disk."""
    parse_int64(arguments[0])
    if parse_int64(arguments[1], "ERR timeout is not an integer or out of range") < 0:
        raise CommandError("ERR timeout is negative")
    return len(session.service.status().membership.voters) // 2


async def wait_aof(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WAITAOF local replicas timeout: return 1 and the result of WAIT, which add up to a majority of the disks."""
    if parse_int64(arguments[0]) not in (0, 1):
        raise CommandError("ERR value is out of range, value must between 0 and 1")
    not_positive = "ERR value is out of range, must be positive"
    if parse_int64(arguments[1], not_positive) < 0:
        raise CommandError(not_positive)
    return [1, await wait(session, arguments[1:])]


async def list_modules(session: Session, arguments: Sequence[bytes]) -> Reply:
    """MODULE LIST: name RedisJSON, whose commands are built in, because clients look for it here."""
    return [{b"name": b"ReJSON", b"ver": 80200, b"path": b"", b"args": []}]


async def debug(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DEBUG."""
    raise CommandError(
        'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a '
        "local connection, otherwise you need to set this option in the configuration file, and then restart the "
        "server."
    )


COMMANDS = (
    Command("debug", -2, Spec(flags="admin noscript loading stale"), on_session=debug),
    Command(
        "wait",
        3,
        Spec(flags="blocking", tips="request_policy:all_shards response_policy:agg_min", categories="connection"),
        on_session=wait,
    ),
    Command(
        "waitaof",
        4,
        Spec(flags="blocking", tips="request_policy:all_shards response_policy:agg_min", categories="connection"),
        on_session=wait_aof,
    ),
    Command("module", -2, CONTAINER, group=True),
    Command(
        "module|list", 2, Spec(flags="admin noscript", tips="nondeterministic_output_order"), on_session=list_modules
    ),
    unsupported("module|load", -3, Spec(flags="admin noscript no_async_loading"), NO_MODULES),
    unsupported("module|loadex", -3, Spec(flags="admin noscript no_async_loading"), NO_MODULES),
    unsupported("module|unload", 3, Spec(flags="admin noscript no_async_loading"), NO_MODULES),
    # A backup script would take their success to mean that it has a new file to copy (docs/adr/0096).
    unsupported("bgsave", -1, Spec(flags="admin noscript no_async_loading"), NO_RDB_FILE),
    unsupported(
        "lastsave",
        1,
        Spec(flags="loading stale fast", tips="nondeterministic_output", categories="admin dangerous"),
        NO_RDB_FILE,
    ),
    unsupported("save", 1, Spec(flags="admin noscript no_async_loading no_multi"), NO_RDB_FILE),
    unsupported(
        "bgrewriteaof",
        1,
        Spec(flags="admin noscript no_async_loading"),
        "a node compacts its log by itself. Use `fastkv defrag` to shrink its store",
    ),
    unsupported("failover", -1, Spec(flags="admin noscript stale"), "use `fastkv leader transfer`"),
    unsupported(
        "migrate",
        -6,
        Spec(flags="write", tips="nondeterministic_output", categories="keyspace dangerous"),
        "use DUMP and RESTORE, or `fastkv export`",
    ),
    unsupported("replicaof", 3, Spec(flags="admin noscript stale no_async_loading"), NO_REPLICAS),
    unsupported("slaveof", 3, Spec(flags="admin noscript stale no_async_loading"), NO_REPLICAS),
    unsupported(
        "shutdown",
        -1,
        Spec(flags="admin noscript loading stale no_multi allow_busy"),
        "send the node SIGTERM, or use `fastkv cluster stop` for a local cluster",
    ),
)
