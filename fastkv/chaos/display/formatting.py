"""Human-readable formatting of operations: time, client, request, response and node."""

from collections.abc import Sequence

from fastkv.chaos.checks.counterexample import UNKNOWN_STATE, Window
from fastkv.chaos.checks.wing_gong import MISSING, State
from fastkv.chaos.operations import Operation

NS_PER_MS = 1_000_000


def window_lines(window: Window, *, begin: int = 0, per_ms: int = NS_PER_MS) -> list[str]:
    """Format a window, preceded by the key's possible initial states."""
    before = " or ".join(_state(state) for state in window.starts)
    return [f"before: {before}", *operation_lines(window.operations, begin=begin, per_ms=per_ms)]


def operation_lines(ops: Sequence[Operation], *, begin: int = 0, per_ms: int = NS_PER_MS) -> list[str]:
    """Format one aligned line per operation. Times are in milliseconds since `begin`."""
    rows = [
        (
            f"{(op.called - begin) / per_ms:,.3f}",
            "…" if op.open else f"{(op.returned - begin) / per_ms:,.3f}",
            op.client,
            f"{format_request(op)} -> {format_response(op)}",
            _origin(op),
        )
        for op in ops
    ]
    widths = [max((len(row[column]) for row in rows), default=0) for column in range(4)]
    return [
        f"{start:>{widths[0]}} .. {end:>{widths[1]}} ms  {client:<{widths[2]}}  {what:<{widths[3]}}  {origin}".rstrip()
        for start, end, client, what, origin in rows
    ]


def format_request(op: Operation) -> str:
    """Format the request of an operation."""
    return {
        "get": "get",
        "put": f"put {op.argument!r}",
        "cas": f"cas {op.argument!r} if at {op.expected}",
        "del": "del",
        "incr": f"incr {op.argument}",
        "expire": f"expire {op.argument!r}",
    }[op.f]


def format_response(op: Operation) -> str:
    """Format the response of an operation."""
    if op.failed:
        return "not done"
    if op.open:
        return "unknown"
    if op.outcome is None:
        result = "no key"
    elif isinstance(op.outcome, bool):
        result = "done" if op.outcome else "refused"
    else:
        result = repr(op.outcome)
    return f"{result} (revision {op.revision})" if op.revision > 0 else result


def _origin(op: Operation) -> str:
    term = "" if op.term is None else f"term {op.term}"
    return ", ".join(filter(None, (op.node, term)))


def _state(state: State) -> str:
    if state == MISSING:
        return "no key"
    value = "any value" if state.value == UNKNOWN_STATE.value else repr(state.value)
    return f"{value} (revision {state.revision})" if state.revision > 0 else f"{value}"
