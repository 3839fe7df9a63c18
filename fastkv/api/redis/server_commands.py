"""The commands about all keys together, and about how this server keeps them."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv._core.codes import KEYS_AT_ONCE, RECORD_HEADER_BYTES, Opcode
from fastkv._core.codes import Status as Code
from fastkv.api.redis.command_table import Command, Keys
from fastkv.api.redis.counters import whole
from fastkv.api.redis.replies import OK, SYNTAX, Answer, Refused
from fastkv.api.redis.service_call import told
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import Keyspace
from fastkv.wire.client import ScanPage, ScanRequest, decode_scan_page, encode_scan_request

SECOND = Keys(2, 2, 1)
FIRST_KEY = b"\0"
"""No key stands before it."""
EMBEDDED_BYTES = 44
"""Longer values are `raw` in Redis."""


async def size(session: Session, arguments: Sequence[bytes]) -> Answer:
    """DBSIZE."""
    async with session.in_time(Code.TIMEOUT):
        await told(session.service.confirm)
    return session.service.status().keys


async def flush(session: Session, arguments: Sequence[bytes]) -> Answer:
    """FLUSHDB and FLUSHALL [ASYNC|SYNC]: deletes all keys, at one revision where they are few enough."""
    if not is_flush_mode(arguments):
        raise Refused(SYNTAX)
    session.connection.wrote = True
    if not await _delete_at_once(session, FIRST_KEY, b""):
        try:
            await _delete_in_parts(session, FIRST_KEY, b"", KEYS_AT_ONCE)
        except Refused as refusal:
            reason = str(refusal).partition(" ")[2]
            raise Refused(f"UNCERTAIN only some keys may have been deleted: {reason}", refusal.code) from None
    return OK


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Whether these are what may follow a FLUSH: nothing, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])


async def _delete_at_once(session: Session, start: bytes, end: bytes) -> bool:
    """Delete the keys from `start` up to `end`. Return False, and delete none, if they are too many for one entry."""
    async with session.in_time(Code.OUTCOME_UNKNOWN):
        answer = await told(
            lambda deliver: session.service.write(session.caller, Opcode.DELETE_RANGE, start, end, deliver),
            taken=frozenset({Code.OK, Code.TOO_MANY_KEYS}),
        )
    return answer.status == Code.OK


async def _delete_in_parts(session: Session, start: bytes, end: bytes, together: int) -> None:
    """Delete the keys from `start` up to `end`, at most `together` with each entry."""
    cursor = b""
    while True:
        request = ScanRequest(start, end, limit=together, keys_only=True, cursor=cursor)
        page = await read_page(session, request)
        upto = page.items[-1][0] + b"\0" if page.cursor else end
        if not await _delete_at_once(session, start, upto):
            await _delete_in_parts(session, start, upto, max(1, together // 2))
        start, cursor = upto, page.cursor
        if not cursor:
            return


async def read_page(session: Session, request: ScanRequest) -> ScanPage:
    """A page of a listing."""
    body = encode_scan_request(request)
    async with session.in_time(Code.TIMEOUT):
        answer = await told(lambda deliver: session.service.scan(session.caller, body, deliver))
    return decode_scan_page(answer.payload)


async def flush_functions(session: Session, arguments: Sequence[bytes]) -> Answer:
    """FUNCTION FLUSH [ASYNC|SYNC]: there are none."""
    if not is_flush_mode(arguments):
        raise Refused("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    return OK


def now(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """TIME: the cluster's, by which keys end, in seconds and microseconds."""
    return [b"%d" % (keys.now_ms // 1000), b"%d" % (keys.now_ms % 1000 * 1000)]


async def wait(session: Session, arguments: Sequence[bytes]) -> Answer:
    """WAIT replicas timeout: how many nodes, beside one, have every write of this connection on disk at least."""
    whole(arguments[0])
    if whole(arguments[1], "ERR timeout is not an integer or out of range") < 0:
        raise Refused("ERR timeout is negative")
    return session.service.cluster_status()["cluster_size"] // 2


async def role(session: Session, arguments: Sequence[bytes]) -> Answer:
    """ROLE: clients may write to every node."""
    return [b"master", 0, []]


async def no_cluster(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLUSTER: Redis means keys spread over nodes."""
    raise Refused("ERR This instance has cluster support disabled")


async def debug(session: Session, arguments: Sequence[bytes]) -> Answer:
    """DEBUG."""
    raise Refused(
        'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a '
        "local connection, otherwise you need to set this option in the configuration file, and then restart the "
        "server."
    )


def encoding(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """OBJECT ENCODING key: as Redis would keep it."""
    value = keys.get(arguments[0])
    if value is None:
        return None
    try:
        whole(value.data)
    except Refused:
        return b"embstr" if len(value.data) <= EMBEDDED_BYTES else b"raw"
    return b"int"


def references(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """OBJECT REFCOUNT key."""
    return None if keys.get(arguments[0]) is None else 1


def memory(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """MEMORY USAGE key [SAMPLES count]: the bytes of its record, which every node keeps."""
    if len(arguments) > 1 and (
        len(arguments) != 3 or arguments[1].lower() != b"samples" or whole(arguments[2]) < 0
    ):
        raise Refused(SYNTAX)
    value = keys.get(arguments[0])
    return None if value is None else RECORD_HEADER_BYTES + len(arguments[0]) + len(value.data)


COMMANDS = (
    Command("cluster", -1, on_session=no_cluster),
    Command("dbsize", 1, on_session=size, alone=True),
    Command("debug", -2, on_session=debug),
    Command("flushall", -1, on_session=flush, writes=True, alone=True),
    Command("flushdb", -1, on_session=flush, writes=True, alone=True),
    Command("function", -2, group=True),
    Command("function|flush", -2, on_session=flush_functions),
    Command("memory", -2, group=True),
    Command("memory|usage", -3, memory, keys=SECOND, reads=True),
    Command("object", -2, group=True),
    Command("object|encoding", 3, encoding, keys=SECOND, reads=True),
    Command("object|refcount", 3, references, keys=SECOND, reads=True),
    Command("role", 1, on_session=role),
    Command("time", 1, now),
    Command("wait", 3, on_session=wait),
)
