"""etcd's Range, except for a current read of one key: counts, pages, past revisions, filters and sorting."""

from dataclasses import dataclass
from io import BytesIO
from operator import attrgetter
from typing import Any

from fastkv._core.codes import RECORD_HEADER_BYTES, Status
from fastkv._core.grpc.call import Call, Code
from fastkv._core.grpc.range_encoder import RangeEncoder
from fastkv._core.limits import Limit, refusal
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.schema import pb
from fastkv.api.etcd.sorted_items import SortedItems
from fastkv.api.memory_costs import REQUEST_BYTES
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv.range_reads import CHUNK_KEYS, WHOLE_RECORDS, RangeReader, Steps
from fastkv.service.requests.results import Failure

BUFFER_SHARE = 16
"""A response is streamed if it exceeds this fraction of `limits.etcd_range_bytes`."""
MAX_MESSAGE_BYTES = (1 << 31) - 1
"""The largest message that Protocol Buffers can decode."""
INVALID_SORT = errors.Error(Code.INVALID_ARGUMENT, "etcdserver: invalid sort option")

_NONE, _DESCEND = pb.SortOrder.NONE, pb.SortOrder.DESCEND
_KEY, _VALUE = pb.SortTarget.KEY, pb.SortTarget.VALUE
_SORT_FIELDS = ("key", "version", "create_revision", "mod_revision", "value")
"""By SortTarget."""


def check_range(request: Any) -> errors.Error | None:
    """Return the error for an invalid RangeRequest, or None."""
    if not request.key:
        return errors.EMPTY_KEY
    return None if _NONE <= request.sort_order <= _DESCEND and _KEY <= request.sort_target <= _VALUE else INVALID_SORT


def serve_range(context: Context, call: Call, request: Any) -> None:
    """Answer a RangeRequest."""
    if (error := check_range(request)) is not None:
        call.finish(*error)
        return
    key, end = request.key, request.range_end
    end = b"" if end == b"\0" else end or key + b"\0"

    def confirmed(failure: Failure | None) -> None:
        if failure is not None:
            call.fail(failure.status)
        elif not call.is_finished:
            context.range_queue.add(_RangeJob(context, call, request, end))

    def confirm() -> None:
        context.service.scans.confirm_range(
            call.caller, key, end, confirmed, stale=request.serializable, historical=request.revision > 0
        )

    if request.serializable and context.lacks(request.revision):
        context.service.catch_up.then(confirm)
    else:
        confirm()


def select(items: list[Any], request: Any) -> tuple[list[Any], bool]:
    """Apply a valid request's filters, sorting and limit to the KeyValues of its range, which are in key order.

    Return the response's `kvs` and `more`. With `keys_only`, the selected items lose their values.
    """
    if request.count_only:
        return [], False
    if _has_filters(request):
        items = [kv for kv in items if _matches(kv, request)]
    elif scan_limit := _scan_limit(request):
        items = items[:scan_limit]
    if _needs_sorting(request):
        items = sorted(items, key=attrgetter(_SORT_FIELDS[request.sort_target]), reverse=request.sort_order == _DESCEND)
    more = 0 < request.limit < len(items)
    if more:
        items = items[: request.limit]
    if request.keys_only:
        for kv in items:
            kv.ClearField("value")
    return items, more


def _has_filters(request: Any) -> bool:
    return bool(
        request.min_mod_revision or request.max_mod_revision
        or request.min_create_revision or request.max_create_revision
    )  # fmt: skip


def _matches(kv: Any, request: Any) -> bool:
    mod, create = kv.mod_revision, kv.create_revision
    return bool(
        request.min_mod_revision <= mod <= (request.max_mod_revision or mod)
        and request.min_create_revision <= create <= (request.max_create_revision or create)
    )


def _needs_sorting(request: Any) -> bool:
    return bool(request.sort_target != _KEY or request.sort_order == _DESCEND)


def _scan_limit(request: Any) -> int:
    """Return how many of the range's first keys decide the response, or 0 for all.

    Given a sort target without an order, etcd sorts only the first `limit` + 1 keys.
    """
    if request.limit <= 0 or _has_filters(request) or (request.sort_order != _NONE and _needs_sorting(request)):
        return 0
    return int(request.limit) + 1


@dataclass(slots=True)
class _Rest:
    """The part of a response that was only measured."""

    position: bytes
    matched: int
    """The number of keys before it that pass the filters."""
    nbytes: int = 0


class _RangeJob:
    """Builds one RangeResponse in steps; see `range_queue.Job`.

    gRPC sends the size of a message first. So what does not fit the buffer is read twice at the same revision: first to
    measure it, and then to send it as fast as the client reads.
    """

    def __init__(self, context: Context, call: Call, request: Any, end: bytes) -> None:
        self.call = call
        self._request = request
        self._out = BytesIO()       # it grows in place and yields its contents without a copy
        self._buffer_bytes = context.service.config.limits.etcd_range_bytes // BUFFER_SHARE
        self._rest: _Rest | None = None
        self._sorted = SortedItems(request.limit, is_descending=request.sort_order == _DESCEND)
        self._reader: RangeReader | None = None
        self.steps = self._run(context, end)

    @property
    def response_bytes(self) -> int:
        return self._out.tell() + self._sorted.response_bytes

    @property
    def memory_bytes(self) -> int:
        return 2 * (REQUEST_BYTES + int(self._request.ByteSize()))

    @property
    def nbytes(self) -> int:
        reader_bytes = self._reader.nbytes if self._reader else 0
        return self._out.tell() + self._sorted.nbytes + reader_bytes + self.call.unsent_bytes()

    def _run(self, context: Context, end: bytes) -> Steps[bytes | None]:
        request, readers, ingress = self._request, context.service.ranges, context.ingress
        header = context.header()
        reader, more = None, False
        try:
            revision = request.revision if request.revision > 0 else header.revision
            reader = self._reader = readers.open(request.key, end, revision)
            self._out.write(pb.RangeResponse(header=header).SerializeToString())
            steps = self._read(reader)
            while not ingress.refuse_reads:     # a node that stops closes its store
                try:
                    span = next(steps)
                except StopIteration as stop:
                    more = stop.value
                    return None if self._rest else self._out.getvalue()
                yield span
            self.call.fail(ingress.refuse_reads)
        except FutureRevision:
            self.call.finish(*errors.FUTURE_REVISION)
        except Compacted:
            self.call.fail(Status.COMPACTED if request.revision > 0 else Status.OVERLOADED)
        finally:
            if reader is not None:
                readers.release(reader, keep=more)
        return None

    def _read(self, reader: RangeReader) -> Steps[bool]:
        """Write everything after the header, and return `more`."""
        request = self._request
        encoder = RangeEncoder(request)
        scan_limit, needs_sorting = _scan_limit(request), _needs_sorting(request)
        count = 0
        while not (request.count_only or reader.at_end or 0 < scan_limit <= count):
            rest = _Rest(reader.position, encoder.matched)
            chunk, keys = yield from self._read_chunk(reader, scan_limit - count if scan_limit else CHUNK_KEYS)
            count += keys
            if needs_sorting:
                yield from self._sorted.add(encoder.encode_for_sorting(chunk))
            else:
                self._add(encoder.encode(chunk, request.limit), rest)
            del chunk       # it is not counted in `nbytes`
            yield None
        count += yield from reader.count_rest()
        yield from self._sorted.write_to(self._out)
        more = bool(0 < request.limit < encoder.matched)
        tail = pb.RangeResponse(more=more, count=count).SerializeToString()
        if self._rest:
            yield from self._stream(reader, self._rest, tail)
        else:
            self._out.write(tail)
        return more

    def _add(self, fields: bytes, rest: _Rest) -> None:
        """Buffer the fields of a chunk, or only measure them. `rest` starts at that chunk."""
        if not self._rest and self._out.tell() + len(fields) > self._buffer_bytes and self.call.sends_parts:
            self._rest = rest
        if self._rest:
            self._rest.nbytes += len(fields)
        else:
            self._out.write(fields)

    def _read_chunk(self, reader: RangeReader, limit: int = CHUNK_KEYS) -> Steps[tuple[bytes, int]]:
        needs_values = not self._request.keys_only or self._request.sort_target == _VALUE
        return reader.read(limit, WHOLE_RECORDS if needs_values else RECORD_HEADER_BYTES)

    def _stream(self, reader: RangeReader, rest: _Rest, tail: bytes) -> Steps[None]:
        """Send the buffer, the rest and the tail as one message, and finish the call."""
        call, limit, encoder = self.call, self._request.limit, RangeEncoder(self._request)
        if (nbytes := self._out.tell() + rest.nbytes + len(tail)) > MAX_MESSAGE_BYTES:
            text = refusal(Limit.MESSAGE_SIZE, nbytes, MAX_MESSAGE_BYTES).decode()
            call.finish(Code.RESOURCE_EXHAUSTED, f"fastkv: {text}")
            return
        call.begin_message(nbytes)
        call.send_part(self._out.getvalue())
        self._out, reader.position = BytesIO(), rest.position
        while rest.nbytes:
            yield None
            assert not reader.at_end, "a range at one revision does not change"
            part = encoder.encode((yield from self._read_chunk(reader))[0], limit - rest.matched if limit > 0 else 0)
            rest.nbytes -= len(part)
            call.send_part(part)
            del part
        call.send_part(tail)
        call.finish()
