"""The part of Redis' replication protocol that `redis-cli --rdb` uses: REPLCONF and SYNC.

The file is a backup in another format, with the same consistency, permission and limits. Its length is not known in
advance, so it is sent as `$EOF:MARK`, the file, and the random mark again. If it fails, the connection closes before
the second mark.

A replica would expect the later changes too, and would silently serve a frozen copy. SYNC therefore requires the
client to declare that it wants only the file. `redis-cli --cluster backup` declares nothing, whereas a replica
declares its capabilities, so the cluster port also accepts SYNC without REPLCONF.

A file has one shard, which must not pass for the store. So the ordinary port sends it only to fastkv's command line.
"""

import asyncio
import logging
import secrets
import socket
import time
from collections.abc import Callable, Sequence

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.binary.backup_sender import STALLED_S, BackupServer
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.inventory import write_inventory
from fastkv.api.redis.rdb_file import has_field_ttls, has_unportable_stream, write_rdb
from fastkv.api.redis.replies import NO_REPLY, OK, CommandError, Reply, printable
from fastkv.api.redis.session import Session
from fastkv.rdb.lost_keys import INVENTORY_OPTION, LOST_KEYS_OPTION, Divergence
from fastkv.rdb.target import normalize_target, parse_target
from fastkv.service.requests.slices import pause
from fastkv.storage.lmdb.backup_stream import Encoder, PinnedCheckpoint
from fastkv.wire.resp import ONE_SHARD_CAPABILITY

log = logging.getLogger(__name__)

CHUNK_BYTES = 128 << 10
MARK_BYTES = 40
KEEPALIVE_S = 1.0
POLL_S = 0.002
TARGET = b"fastkv-target"
CAPABILITIES = {b"eof": {b"eof": "1"}, b"fastkv-valkey": {TARGET: "valkey-9.1"}}
"""The options that each capability sets. As in Redis, any other is ignored. `export` of 0.6 sends the second."""
ONE_OF_MANY = (
    "ERR SYNC would return only one of the shards; use this release's `fastkv export --format rdb`, or "
    "`redis-cli --cluster backup` on the cluster port"
)
NO_FIELD_TTLS = (
    "ERR hashes have fields with a TTL, which {target} cannot load; choose a target from redis-7.4 or valkey-9.0 on, "
    "or remove the TTLs with HPERSIST"
)
NO_REPLICAS = (
    "ERR fastkv does not support Redis replicas; for a copy of the data, use `fastkv export --format rdb`, or "
    "`redis-cli --rdb` of Redis 6.2 or later"
)


async def replconf(session: Session, arguments: Sequence[bytes]) -> Reply:
    """REPLCONF option value …: prepare SYNC, which requires `capa eof` and `rdb-only 1`."""
    if len(arguments) % 2:
        raise CommandError("ERR syntax error")
    for option, value in zip(map(bytes.lower, arguments[::2]), arguments[1::2], strict=True):
        await pause()
        if option in (b"rdb-only", LOST_KEYS_OPTION, INVENTORY_OPTION):
            session.info.sync_options[option] = "1" if value == b"1" else ""
        elif option == b"capa":
            session.info.sync_options |= CAPABILITIES.get(value.lower(), {})
            session.info.is_for_one_shard |= value == ONE_SHARD_CAPABILITY
        elif option == TARGET:
            try:
                session.info.sync_options[option] = normalize_target(printable(value))
            except ValueError as error:
                raise CommandError(f"ERR the target '{printable(value)}' {error}") from None
        elif option in (b"listening-port", b"ip-address"):
            raise CommandError(NO_REPLICAS)
        else:
            raise CommandError(f"ERR Unrecognized REPLCONF option: {printable(option)}")
    return OK


async def psync(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PSYNC id offset: return an error, because Redis replicas are not supported."""
    raise CommandError(NO_REPLICAS)


async def sync(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SYNC: send a consistent RDB file of all databases, and close the connection."""
    is_cluster_backup = session.info.on_cluster_port and not session.info.sync_options
    if not is_cluster_backup and not all(map(session.info.sync_options.get, (b"rdb-only", b"eof"))):
        raise CommandError(NO_REPLICAS)
    if session.has_other_shards:
        raise CommandError(ONE_OF_MANY)
    if session.subscriber.count:
        raise CommandError("ERR SYNC is not allowed on a connection with subscriptions; unsubscribe first")
    backups = session.clients.backups
    assert backups is not None, "every server has backups"
    with await _open_transfer(session, backups) as source:
        session.command.is_last = True
        await _relay(session, backups, source)
    return NO_REPLY


def _divergence(session: Session) -> Divergence | None:
    """Return where this node's history parts from the promoted site's, if the client wants the lost keys."""
    if not session.info.sync_options.get(LOST_KEYS_OPTION):
        return None
    divergence = session.service.sites.find_divergence(session.service.config.cluster.name)
    if divergence is None:
        raise CommandError("ERR this node has not diverged from a promoted site, so it has no lost keys")
    return divergence


def _encoder(session: Session, divergence: Divergence | None) -> Encoder:
    time_ms = session.service.time_ms
    capabilities = session.service.capabilities
    mark = secrets.token_hex(MARK_BYTES // 2).encode()
    target = parse_target(session.info.sync_options.get(TARGET, session.service.config.server.redis_rdb_target))

    def encode(checkpoint: PinnedCheckpoint, write: Callable[[bytes], object]) -> None:
        if target is not None and not target.has_field_ttls and has_field_ttls(checkpoint):
            write(f"-{NO_FIELD_TTLS.format(target=target)}\r\n".encode())
            return
        is_unportable = target is None and has_unportable_stream(checkpoint, _keepalive(write))
        write(b"$EOF:%b\r\n" % mark)
        write_rdb(
            checkpoint, write, time_ms=time_ms, target=target, is_unportable=is_unportable,
            divergence=divergence,
        )  # fmt: skip
        write(mark)

    def list_inventory(checkpoint: PinnedCheckpoint, write: Callable[[bytes], object]) -> None:
        write(b"$EOF:%b\r\n" % mark)
        write_inventory(checkpoint, write, divergence, capabilities)
        write(mark)

    return list_inventory if session.info.sync_options.get(INVENTORY_OPTION) else encode


def _keepalive(write: Callable[[bytes], object]) -> Callable[[], None]:
    """Return a function that writes an empty line if the client has waited for a while."""
    sent_at = time.monotonic()

    def send_if_due() -> None:
        nonlocal sent_at
        if (now := time.monotonic()) - sent_at >= KEEPALIVE_S:
            sent_at = now
            write(b"\n")

    return send_if_due


async def _open_transfer(session: Session, backups: BackupServer) -> socket.socket:
    """Return the socket on which the transfer arrives. As in Redis, the client receives empty lines meanwhile."""
    opened: asyncio.Future[socket.socket | CommandError] = asyncio.get_running_loop().create_future()
    divergence = _divergence(session)
    backups.open_relay(
        session,
        lambda _, source: opened.set_result(source),
        lambda status, text: opened.set_result(error_for_status(status, text)),
        _encoder(session, divergence),
        is_superseded=divergence is not None,
    )
    try:
        await asyncio.wait([opened], timeout=KEEPALIVE_S)
        while not opened.done():
            if not session.connection.may_wait:
                raise CommandError("NOTDONE the connection is closing; try another node")
            session.connection.push(b"\n")
            await asyncio.wait([opened], timeout=KEEPALIVE_S)
    finally:
        backups.on_disconnect(session)      # discards a transfer that has not begun
    result = opened.result()
    if isinstance(result, CommandError):
        raise result
    return result


async def _relay(session: Session, backups: BackupServer, source: socket.socket) -> None:
    """Send what arrives on `source`, as fast as the client reads and the bandwidth limit allows."""
    loop, connection = asyncio.get_running_loop(), session.connection
    while session.connection.may_wait and (chunk := await loop.sock_recv(source, CHUNK_BYTES)):
        sent_at = loop.time()
        connection.push(chunk)
        await asyncio.sleep(len(chunk) / backups.bytes_per_s_each)
        while connection.may_wait and connection.unread > CHUNK_BYTES:    # there is no callback for an empty buffer
            if loop.time() - sent_at > STALLED_S:
                log.warning("aborting an RDB transfer: the client has read nothing for %d s", STALLED_S)
                connection.abort()
                return
            await asyncio.sleep(POLL_S)


COMMANDS = (
    Command("psync", -3, Spec(flags="admin noscript no_async_loading"), on_session=psync, no_multi=True),
    Command("replconf", -1, Spec(flags="admin noscript loading stale allow_busy"), on_session=replconf),
    Command("sync", 1, Spec(flags="noscript no_async_loading"), on_session=sync, no_multi=True, permission="backup"),
)
