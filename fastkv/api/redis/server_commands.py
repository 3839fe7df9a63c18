"""Server commands: TIME, WAIT, OBJECT, MEMORY and others."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv._core.codes import RECORD_HEADER_BYTES
from fastkv.api.redis.command_table import Command, KeySpec
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import TxnBuffer

SECOND_ARGUMENT = KeySpec(2, 2, 1)
EMBEDDED_BYTES = 44
"""Redis reports longer values as `raw`."""


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Return whether the arguments are valid for a FLUSH command: none, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])


async def flush_functions(session: Session, arguments: Sequence[bytes]) -> Reply:
    """FUNCTION FLUSH [ASYNC|SYNC]: do nothing, because functions are not supported."""
    if not is_flush_mode(arguments):
        raise CommandError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    return OK


def now(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """TIME: return the cluster time, which governs expiry, as seconds and microseconds."""
    return [b"%d" % (keys.now_ms // 1000), b"%d" % (keys.now_ms % 1000 * 1000)]


async def wait(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WAIT replicas timeout: return the minimum number of replicas that have this connection's writes on disk."""
    parse_int64(arguments[0])
    if parse_int64(arguments[1], "ERR timeout is not an integer or out of range") < 0:
        raise CommandError("ERR timeout is negative")
    return session.service.cluster_status()["cluster_size"] // 2


async def role(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ROLE: report master, because every node accepts writes."""
    if session.on_sentinel_port:
        return [b"sentinel", [session.service.config.cluster.name.encode()]]
    return [b"master", 0, []]


async def no_cluster(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLUSTER: return an error, because fastkv does not shard keys."""
    raise CommandError("ERR This instance has cluster support disabled")


async def debug(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DEBUG."""
    raise CommandError(
        'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a '
        "local connection, otherwise you need to set this option in the configuration file, and then restart the "
        "server."
    )


def encoding(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """OBJECT ENCODING key: return the encoding that Redis would use."""
    value = keys.get(arguments[0])
    if value is None:
        return None
    try:
        parse_int64(value.data)
    except CommandError:
        return b"embstr" if len(value.data) <= EMBEDDED_BYTES else b"raw"
    return b"int"


def references(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """OBJECT REFCOUNT key."""
    return None if keys.get(arguments[0]) is None else 1


def memory(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """MEMORY USAGE key [SAMPLES count]: return the size of the key's record, which every node stores."""
    if len(arguments) > 1 and (
        len(arguments) != 3 or arguments[1].lower() != b"samples" or parse_int64(arguments[2]) < 0
    ):
        raise CommandError(SYNTAX_ERROR)
    value = keys.get(arguments[0])
    return None if value is None else RECORD_HEADER_BYTES + len(arguments[0]) + len(value.data)


COMMANDS = (
    Command("cluster", -1, on_session=no_cluster),
    Command("debug", -2, on_session=debug),
    Command("function", -2, group=True),
    Command("function|flush", -2, on_session=flush_functions),
    Command("memory", -2, group=True),
    Command("memory|usage", -3, memory, keys=SECOND_ARGUMENT, reads=True),
    Command("object", -2, group=True),
    Command("object|encoding", 3, encoding, keys=SECOND_ARGUMENT, reads=True),
    Command("object|refcount", 3, references, keys=SECOND_ARGUMENT, reads=True),
    Command("role", 1, on_session=role),
    Command("time", 1, now),
    Command("wait", 3, on_session=wait),
)
