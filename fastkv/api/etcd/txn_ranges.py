"""Transactions with Range operations that sort, filter, or read a past revision, which the log cannot express.

Each such operation is replaced by a plain one, the compiled handler executes the result, and the response is completed
here. Past revisions are read beforehand: they never change, and each node has its own history.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Code
from fastkv._core.grpc.kv import InnerCall
from fastkv._core.limits import Limit, refusal
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.ranges import check_range, select, serve_range
from fastkv.api.etcd.schema import deep_messages, pb
from fastkv.service.requests.slices import pause

log = logging.getLogger(__name__)

SMALL_RESULT_BYTES = 4096
"""Results up to this size are exempt from the limits on memory."""

Path = tuple[Any, ...]
"""The position of a branch, (its Txn's path, whether it is the success branch), or of an operation, (branch, index)."""


class _FailedError(Exception):
    """The call fails. The arguments are the code and the text."""


@dataclass(slots=True)
class HeldResults:
    """The size of the results that a node's unfinished transactions hold, up to `limits.etcd_range_bytes`."""

    nbytes: int = 0


def serve_txn(context: Context, held: HeldResults, call: Call, request: Any) -> None:
    """Serve a `pb.TxnRequest` that the compiled handler has validated."""
    task = asyncio.get_running_loop().create_task(_Transaction(context, held, call).run(request))
    call.on_close = task.cancel


class _Transaction:
    def __init__(self, context: Context, held: HeldResults, call: Call) -> None:
        self._context = context
        self._held, self._held_bytes = held, 0
        self._drop_status = Status.OVERLOADED  # until a write may have been done
        self._call = call
        self._selections: dict[Path, Any] = {}
        self._past: dict[Path, bytes] = {}
        self._past_bytes = 0
        self._limit_bytes = context.service.config.limits.etcd_range_bytes
        self._is_confirmed = False  # whether a read round has shown that this node is up to date
        self._errors: dict[Path, Error] = {}  # of the branches that must not be taken
        self._removed: list[Any] = []  # their operations

    async def run(self, request: Any) -> None:
        try:
            _, has_writes = await self._simplify(request, ())
            if self._removed:  # check them for duplicate keys and permissions first, in a branch that is never taken
                for operations in (request.success, request.failure):
                    with deep_messages():
                        untaken = pb.TxnRequest(failure=operations)
                    await self._execute(untaken)
            for operations in self._removed:
                del operations[:]
            if has_writes:
                self._drop_status = Status.OUTCOME_UNKNOWN
            response = await self._execute(request)
            await self._complete(response, ())
            message = response.SerializeToString()
            if len(message) > SMALL_RESULT_BYTES and self._call.overflowing:
                self._call.fail(self._drop_status)
            else:
                self._call.respond(message)
        except _FailedError as failed:
            self._call.finish(*failed.args)
        except Exception:
            log.exception("an etcd transaction failed unexpectedly")
            self._call.fail(Status.OUTCOME_UNKNOWN)
        finally:
            self._held.nbytes -= self._held_bytes

    async def _execute(self, plain: Any) -> Any:
        response = await self._ask(lambda inner: inner.receive(plain.SerializeToString()))
        with deep_messages():
            return pb.TxnResponse.FromString(response)

    async def _ask(self, start: Callable[[Call], None]) -> bytes:
        """Return the response to a call that `start` begins."""
        results: asyncio.Queue[tuple[int, str, bytes]] = asyncio.Queue()

        def done(code: int, text: str, response: bytes) -> None:
            if len(response) > SMALL_RESULT_BYTES and self._held.nbytes > self._limit_bytes:
                (code, text), response = errors.error_of(self._drop_status), b""
            self._held.nbytes += len(response)
            self._held_bytes += len(response)
            results.put_nowait((code, text, response))

        inner = InnerCall(self._call, done)
        try:
            start(inner)
            code, text, response = await results.get()
        finally:
            inner.abandon()
        if code != Code.GRPC_OK:
            raise _FailedError(code, text)
        return response

    async def _simplify(self, txn: Any, parent: Path) -> tuple[Error | None, bool]:
        """Make all Range operations plain. Return the error of an unavailable revision, if any, and whether it writes.

        Only a branch that is taken may fail, and then nothing may be written. So such a branch is emptied before
        execution, and `_complete` reports the error. That includes enclosing branches that have writes of their own.
        """
        success_error, success_writes = await self._simplify_branch(txn.success, (parent, True))
        failure_error, failure_writes = await self._simplify_branch(txn.failure, (parent, False))
        return success_error or failure_error, success_writes or failure_writes

    async def _simplify_branch(self, operations: Any, branch: Path) -> tuple[Error | None, bool]:
        writers = 0
        failed: list[tuple[Error, bool, bool]] = []
        for index, operation in enumerate(operations):
            await pause()
            error = None
            is_nested = operation.HasField("request_txn")
            writes = not operation.HasField("request_range")
            if is_nested:
                error, writes = await self._simplify(operation.request_txn, (branch, index))
            elif not writes:
                error = await self._simplify_range(operation.request_range, (branch, index))
            writers += writes
            if error is not None:
                failed.append((error, is_nested, writes))
        for error, is_nested, writes in failed:
            if not is_nested or writers > writes:       # another operation writes
                self._errors[branch] = error
                self._removed.append(operations)
                break
        return failed[0][0] if failed else None, writers > 0

    async def _simplify_range(self, request: Any, path: Path) -> Error | None:
        if (error := check_range(request)) is not None:
            raise _FailedError(*error)
        original = pb.RangeRequest()
        original.CopyFrom(request)
        request.Clear()
        request.key = original.key
        if original.revision <= 0:
            request.range_end, request.count_only = original.range_end, original.count_only
            request.keys_only = original.keys_only and original.sort_target != pb.SortTarget.VALUE
            if _needs_all_keys(original):
                self._selections[path] = original
            else:
                request.limit = original.limit
            return None
        request.range_end = original.key if original.range_end and original.key != b"\0" else b""
        request.count_only = True  # of at most one key: only the header is used
        original.serializable = self._is_confirmed
        self._is_confirmed = True
        try:
            response = await self._ask(lambda inner: serve_range(self._context, inner, original))
        except _FailedError as failed:
            if failed.args in (errors.COMPACTED, errors.FUTURE_REVISION):
                return Error(*failed.args)
            raise
        self._past_bytes += len(response)
        if self._past_bytes > self._limit_bytes:
            text = refusal(Limit.RANGE_SIZE, self._past_bytes, self._limit_bytes).decode()
            raise _FailedError(Code.RESOURCE_EXHAUSTED, f"fastkv: {text}")
        self._past[path] = response
        return None

    async def _complete(self, txn: Any, parent: Path) -> None:
        branch = (parent, txn.succeeded)
        if branch in self._errors:
            raise _FailedError(*self._errors[branch])
        for index, operation in enumerate(txn.responses):
            await pause()
            path = (branch, index)
            if operation.HasField("response_txn"):
                await self._complete(operation.response_txn, path)
            elif path in self._past:
                header = pb.ResponseHeader(revision=operation.response_range.header.revision)
                operation.response_range.ParseFromString(self._past[path])
                operation.response_range.header.CopyFrom(header)
            elif path in self._selections:
                request, found = self._selections[path], operation.response_range
                kvs, more = select(list(found.kvs), request)
                found.CopyFrom(pb.RangeResponse(header=found.header, kvs=kvs, more=more, count=found.count))


def _needs_all_keys(request: Any) -> bool:
    return request.sort_order == pb.SortOrder.DESCEND or any((
        request.sort_target, request.min_mod_revision, request.max_mod_revision, request.min_create_revision,
        request.max_create_revision,
    ))  # fmt: skip
