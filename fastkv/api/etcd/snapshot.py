"""Maintenance/Snapshot, which streams a complete fastkv backup file.

etcd's clients write the stream to a file unchanged, and require that it ends with a SHA-256 digest. So the node appends
both the backup's trailer, which fastkv's own client would write, and that digest.
"""

import asyncio
import dataclasses
import logging
import socket
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

from xxhash import xxh3_64

from fastkv._core.grpc.call import Call, Code, Handler
from fastkv.api.binary.backup_sender import STALLED_S
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import pb
from fastkv.service.requests.results import Failure
from fastkv.storage.backup.backup_format import TRAILER_BYTES, describe_state, encode_trailer
from fastkv.storage.lmdb.backup_stream import LmdbStream

log = logging.getLogger(__name__)

CHUNK_BYTES = 128 << 10


async def _send_backup(context: Context, call: Call, stream: LmdbStream, source: socket.socket) -> None:
    """Send what the stream's thread writes to `source`, as fast as the client reads and the bandwidth limit allows."""
    loop = asyncio.get_running_loop()
    checksum, digest, left = xxh3_64(), sha256(), stream.info.nbytes
    drained = asyncio.Event()
    while left > 0:
        began = loop.time()
        chunk = await loop.sock_recv(source, CHUNK_BYTES)
        if not chunk:
            break
        checksum.update(chunk)
        digest.update(chunk)
        left -= len(chunk)
        drained.clear()
        call.on_drained = drained.set
        call.send(pb.SnapshotResponse(remaining_bytes=max(left, 0) + TRAILER_BYTES, blob=chunk).SerializeToString())
        async with asyncio.timeout(STALLED_S):
            await drained.wait()
        await asyncio.sleep(len(chunk) / context.backups.bytes_per_s_each - (loop.time() - began))
    if left:
        call.finish(Code.UNAVAILABLE, "fastkv: the backup was aborted; the node's log has the reason")
        return
    info = dataclasses.replace(stream.info, time_lag_ms=context.backups.time_lag_ms)
    made_at = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    trailer = encode_trailer(describe_state(info, *stream.content, checksum.intdigest(), made_at))
    digest.update(trailer)
    call.send(pb.SnapshotResponse(blob=trailer).SerializeToString())
    call.respond(pb.SnapshotResponse(blob=digest.digest()).SerializeToString())


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def snapshot(call: Call, request: Any) -> None:
        def confirmed(failure: Failure | None) -> None:
            if failure is not None:
                call.fail(failure.status, failure.message)
            elif not call.caller.has_permission("backup"):
                call.finish(*errors.PERMISSION_DENIED)
            elif not call.is_finished:
                call.on_close = lambda: context.backups.on_disconnect(call)
                context.backups.open_relay(call, ready, call.fail)

        def ready(stream: LmdbStream, source: socket.socket) -> None:
            def done(task: asyncio.Task[None]) -> None:
                source.close()      # which also ends the thread
                if task.cancelled() or (error := task.exception()) is None:
                    return
                if isinstance(error, TimeoutError):
                    call.finish(Code.DEADLINE_EXCEEDED, f"fastkv: the client read nothing for {STALLED_S} s")
                else:
                    log.error("cannot send a backup to an etcd client", exc_info=error)
                    call.finish(Code.INTERNAL, f"fastkv: cannot send the backup: {error}")

            task = asyncio.get_running_loop().create_task(_send_backup(context, call, stream, source))
            task.add_done_callback(done)
            call.on_close = task.cancel

        context.service.kv.confirm_permissions(confirmed)

    return {"Maintenance/Snapshot": PythonHandler("Maintenance/Snapshot", snapshot)}
