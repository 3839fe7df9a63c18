"""etcd's Hash and HashKV, by which an operator compares members. The values differ from etcd's for the same data."""

from typing import Any
from zlib import crc32

from fastkv._core.grpc.call import Call, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.schema import pb
from fastkv.api.memory_costs import REQUEST_BYTES
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv.range_reads import RangeReader, Steps
from fastkv.service.requests.results import Failure


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def hash_state(call: Call, request: Any) -> None:
        if not call.caller.has_permission("status"):
            call.finish(*errors.PERMISSION_DENIED)
            return
        digest = context.service.state_hash & 0xFFFF_FFFF
        call.respond(pb.HashResponse(header=context.header(), hash=digest).SerializeToString())

    def hash_keys(call: Call, request: Any) -> None:
        def confirmed(failure: Failure | None) -> None:
            if failure is not None:
                call.fail(failure.status)
            else:
                context.range_queue.add(_HashJob(context, call, request.revision))

        if not call.caller.has_permission("status"):
            call.finish(*errors.PERMISSION_DENIED)
            return
        # A member without a leader can be compared too.
        is_stale = not context.endpoint.has_leader
        context.service.scans.confirm_range(call.caller, b"", b"", confirmed, stale=is_stale, historical=True)

    methods = {"Maintenance/Hash": context.after_catching_up(hash_state), "Maintenance/HashKV": hash_keys}
    return {name: PythonHandler(name, handle) for name, handle in methods.items()}


class _HashJob:
    """Hashes the keys of database 0 with their records, at one revision; see `range_queue.Job`."""

    response_bytes = 0
    memory_bytes = REQUEST_BYTES

    def __init__(self, context: Context, call: Call, revision: int) -> None:
        self.call = call
        self._reader: RangeReader | None = None
        self.steps = self._run(context, revision)

    @property
    def nbytes(self) -> int:
        return self._reader.nbytes if self._reader else 0

    def _run(self, context: Context, revision: int) -> Steps[bytes | None]:
        readers, ingress, header = context.service.ranges, context.ingress, context.header()
        response = pb.HashKVResponse(header=header, compact_revision=context.service.table.compact_revision or -1)
        response.hash_revision = revision if revision > 0 else header.revision
        try:
            reader = self._reader = readers.open(b"", b"", response.hash_revision)
            while not reader.at_end:
                if ingress.refuse_reads:        # a node that stops closes its store
                    self.call.fail(ingress.refuse_reads)
                    return None
                response.hash = crc32((yield from reader.read())[0], response.hash)
                yield None
            return bytes(response.SerializeToString())
        except (Compacted, FutureRevision) as error:
            self.call.finish(*(errors.COMPACTED if isinstance(error, Compacted) else errors.FUTURE_REVISION))
            return None
        finally:
            if self._reader is not None:
                readers.release(self._reader, keep=False)
