"""Estimates of the memory that clients' state takes, for `server/connections/client_memory.py`.

An object that a connection can keep alive has a `memory_bytes` property, which its owner adds to its own.
tests/server/test_client_state.py compares the sums with the heap of a real node.
"""

from collections.abc import Collection

from fastkv.config.memory_budget import WATCH_BYTES, has_rlimit

CONNECTION_BYTES = 6 << 10
HTTP2_BYTES = 28 << 10
TLS_BYTES = (288 if has_rlimit() else 48) << 10
"""An idle connection, and what HTTP/2 and TLS add to it. A `ulimit` also counts the unused receive buffer of TLS."""
STRING_BYTES = 64
"""A short string and a reference to it."""
REQUEST_BYTES = 1 << 10
TASK_BYTES = 6 << 10
"""A coroutine that waits for the node."""


def strings_bytes(strings: Collection[bytes]) -> int:
    """Return the memory of a collection of strings."""
    return sum(map(len, strings)) + STRING_BYTES * len(strings)


def watch_bytes(start: bytes, end: bytes | None) -> int:
    """Return the memory of a watch, whose keys each layer keeps in its own form."""
    return WATCH_BYTES + 2 * (len(start) + len(start if end is None else end))
