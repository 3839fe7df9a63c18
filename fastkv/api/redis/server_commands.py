"""Server commands: DBSIZE, FLUSHDB, TIME, WAIT, OBJECT, MEMORY and others."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, RECORD_HEADER_BYTES, Opcode, Status
from fastkv.api.redis.command_table import Command, KeySpec
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.service_call import call_service
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import TxnBuffer
from fastkv.wire.client import ScanPage, ScanRequest, decode_scan_page, encode_scan_request

SECOND_ARGUMENT = KeySpec(2, 2, 1)
FIRST_KEY = b"\0"
"""The smallest possible key."""
EMBEDDED_BYTES = 44
"""Redis reports longer values as `raw`."""


async def size(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DBSIZE."""
    async with session.timeout(Status.TIMEOUT):
        await call_service(session.service.confirm)
    return session.service.status().keys


async def flush(session: Session, arguments: Sequence[bytes]) -> Reply:
    """FLUSHDB and FLUSHALL [ASYNC|SYNC]: delete all keys, atomically if they fit into one log entry."""
    if not is_flush_mode(arguments):
        raise CommandError(SYNTAX_ERROR)
    session.connection.wrote = True
    if not await _delete_atomically(session, FIRST_KEY, b""):
        try:
            await _delete_in_batches(session, FIRST_KEY, b"", MAX_KEYS_PER_ENTRY)
        except CommandError as error:
            reason = str(error).partition(" ")[2]
            raise CommandError(f"UNCERTAIN the flush may have deleted only some keys: {reason}", error.code) from None
    return OK


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Return whether the arguments are valid for a FLUSH command: none, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])


async def _delete_atomically(session: Session, start: bytes, end: bytes) -> bool:
    """Delete the keys from `start` up to `end`. Return False, and delete none, if they are too many for one entry."""
    async with session.timeout(Status.OUTCOME_UNKNOWN):
        reply = await call_service(
            lambda deliver: session.service.write(session.caller, Opcode.DELETE_RANGE, start, end, deliver),
            accept=frozenset({Status.OK, Status.TOO_MANY_KEYS}),
        )
    return reply.status == Status.OK


async def _delete_in_batches(session: Session, start: bytes, end: bytes, batch_size: int) -> None:
    """Delete the keys from `start` up to `end`, at most `batch_size` per log entry."""
    cursor = b""
    while True:
        request = ScanRequest(start, end, limit=batch_size, keys_only=True, cursor=cursor)
        page = await read_page(session, request)
        upto = page.items[-1][0] + b"\0" if page.cursor else end
        if not await _delete_atomically(session, start, upto):
            await _delete_in_batches(session, start, upto, max(1, batch_size // 2))
        start, cursor = upto, page.cursor
        if not cursor:
            return


async def read_page(session: Session, request: ScanRequest) -> ScanPage:
    """Read one page of a scan."""
    body = encode_scan_request(request)
    async with session.timeout(Status.TIMEOUT):
        reply = await call_service(lambda deliver: session.service.scan(session.caller, body, deliver))
    return decode_scan_page(reply.payload)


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
    Command("dbsize", 1, on_session=size, no_multi=True),
    Command("debug", -2, on_session=debug),
    Command("flushall", -1, on_session=flush, writes=True, no_multi=True),
    Command("flushdb", -1, on_session=flush, writes=True, no_multi=True),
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
