"""etcd's KV service. The frequent requests are handled in `_core/grpc/kv.pyx`, and reach no Python code."""

from functools import partial
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.grpc.call import Call, Code, Handler
from fastkv._core.grpc.kv import CommandHandler, RangeHandler
from fastkv._core.grpc.kv_requests import Method, Problem
from fastkv.api.etcd import errors, txn_ranges
from fastkv.api.etcd.context import Context, PythonHandler
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.ranges import serve_range
from fastkv.api.etcd.schema import deep_messages, pb
from fastkv.service.requests.results import Failure, WriteResult

PROBLEMS = {
    Problem.MALFORMED: Error(Code.INTERNAL, "grpc: error unmarshalling request: invalid protobuf encoding"),
    Problem.EMPTY_KEY: errors.EMPTY_KEY,
    Problem.LONG_KEY: errors.error_of(Status.KEY_TOO_LARGE),
    Problem.VALUE_PROVIDED: Error(Code.INVALID_ARGUMENT, "etcdserver: value is provided"),
    Problem.LEASE_PROVIDED: Error(Code.INVALID_ARGUMENT, "etcdserver: lease is provided"),
    Problem.NEGATIVE_LEASE: errors.LEASE_NOT_FOUND,
    Problem.EMPTY_OPERATION: errors.KEY_NOT_FOUND,
    Problem.TOO_MANY_OPERATIONS: errors.TOO_MANY_OPERATIONS,
    Problem.TOO_COMPLEX: errors.error_of(Status.TRANSACTION_TOO_LARGE),
}


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""

    def compact(call: Call, request: Any) -> None:
        def done(result: WriteResult | Failure) -> None:
            if isinstance(result, Failure):
                call.fail(result.status, result.message)
            else:
                call.respond(pb.HeaderResponse(header=context.header(result.revision)).SerializeToString())

        context.service.kv.compact(call.caller, request.revision, done)

    other_ranges = PythonHandler("KV/Range", partial(serve_range, context))
    other_txns = PythonHandler("KV/Txn", partial(txn_ranges.serve_txn, context, txn_ranges.HeldResults()))

    def other_txn(call: Call, message: bytes) -> None:
        with deep_messages():       # the compiled handler has checked its depth
            other_txns.on_message(call, message)

    return {
        "KV/Range": RangeHandler(PROBLEMS, other_ranges.on_message),
        "KV/Put": CommandHandler(Method.PUT_OP, PROBLEMS),
        "KV/DeleteRange": CommandHandler(Method.DELETE_OP, PROBLEMS),
        "KV/Txn": CommandHandler(Method.TXN_OP, PROBLEMS, other_txn),
        "KV/Compact": PythonHandler("KV/Compact", compact),
    }
