"""The limits on one request, and the message that refuses a request beyond one (docs/limits.md).

A committed entry must have the same result on every node, and fit the smallest of them. The leader therefore records
the lowest of the members' settings in the membership (`node/cluster/versions.py`). Entries from before that
have the fixed limits in `codes.pxd`.
"""

from libc.stdint cimport UINT8_MAX, int64_t

import logging
import time
from collections import namedtuple

log = logging.getLogger("fastkv.limits")

LOG_INTERVAL_S = 10
"""The refusals for one limit are logged at most this often."""

RequestLimits = namedtuple(
    "RequestLimits", "memory_bytes duration_ms entry_bytes", defaults=[1 << 30, 5000, 256 << 20])
RequestLimits.__doc__ = """The limits that the members agree on."""

cdef str SPLIT = "split it, or raise the setting on every node"
cdef str READ_LESS = "request less at a time, or raise the setting on every node"
# By Limit: what was measured, the setting, and what to do.
cdef dict TEXTS = {
    Limit.REQUEST_MEMORY: (
        "request too large: it needs at least {:,} bytes of memory", "limits.request_memory_bytes", SPLIT),
    Limit.REQUEST_DURATION: ("request too long: it needs at least {:,} ms", "limits.request_duration_ms", SPLIT),
    Limit.ENTRY_SIZE: (
        "request too large: its writes and results have at least {:,} bytes", "half of limits.peer_frame_bytes", SPLIT),
    Limit.LEASE_MEMORY: (
        "too many keys: deleting those of the lease would need {:,} bytes of memory", "limits.request_memory_bytes",
        "grant another lease, or raise the setting on every node"),
    Limit.LEASE_COUNT: (
        "too many leases: the cluster would have {:,}", "a hundredth of limits.request_memory_bytes",
        "revoke some, or raise the setting on every node"),
    Limit.IDEMPOTENCY_MEMORY: (
        "too many idempotency keys: those of the last hour would need {:,} bytes of memory",
        "a quarter of limits.request_memory_bytes", "retry later, or raise the setting on every node"),
    Limit.REPLY_SIZE: (
        "reply too large: it has at least {:,} bytes", "a quarter of limits.request_memory_bytes", READ_LESS),
    Limit.SCRIPT_MEMORY: (
        "not enough memory: the script needs at least {:,} bytes", "a quarter of limits.request_memory_bytes", SPLIT),
    Limit.INTERMEDIATE_MEMORY: (
        "request too large: its intermediate results need at least {:,} bytes of memory",
        "half of limits.request_memory_bytes", READ_LESS),
    Limit.VALUE_SIZE: ("value too large: it has {:,} bytes", "limits.value_bytes", SPLIT),
    Limit.STALL_DURATION: (
        "request too long: it needs at least {:,} ms without a pause", "not a setting", "split or simplify it"),
    Limit.FRAME_SIZE: ("request too large: it has at least {:,} bytes", "limits.client_frame_bytes", SPLIT),
    Limit.BODY_SIZE: ("request body too large: it has at least {:,} bytes", "limits.http_body_bytes", SPLIT),
    Limit.RANGE_SIZE: (
        "response too large: it cannot be streamed, and has at least {:,} bytes", "limits.etcd_range_bytes", READ_LESS),
    Limit.RANGES_MEMORY: (
        "too many concurrent range reads: they need {:,} bytes of memory", "twice limits.etcd_range_bytes",
        "retry later, read smaller pages, or raise the setting"),
    Limit.DISK_SPACE: (
        "too many keys for the disk: changing them may rewrite {:,} bytes of the store",
        "the free space, which storage.reserve_bytes keeps", "split it, or delete by prefix"),
    Limit.MESSAGE_SIZE: ("response too large: it has {:,} bytes", "set by Protocol Buffers", "read it in pages"),
    Limit.MATCH_STEPS: (
        "pattern too costly: matching one name needs at least {:,} steps", "limits.pattern_steps",
        "simplify the pattern, or raise the setting"),
}
cdef dict logged = {}               # by Limit: when it was last logged, and the refusals since


cpdef bytes refusal(Limit limit, int64_t measured, int64_t maximum):
    """Return the message for a request that has exceeded a limit, and log it unless another was logged just before."""
    what, setting, advice = TEXTS[limit]
    text = f"{what.format(measured)}, and the limit is {maximum:,} ({setting}); nothing was changed, {advice}"
    now_s = time.monotonic()
    logged_s, skipped = logged.get(limit, (None, 0))
    if logged_s is not None and now_s - logged_s < LOG_INTERVAL_S:
        logged[limit] = logged_s, skipped + 1
    else:
        logged[limit] = now_s, 0
        log.warning("refused a request: %s%s", text, f" ({skipped} more since the last report)" if skipped else "")
    return text.encode()


def maximum_of(limits, Limit limit):
    """Return the maximum of a limit that derives from the `RequestLimits`."""
    cdef Limits fields = Limits(limits.memory_bytes, limits.duration_ms, limits.entry_bytes, True, UINT8_MAX)
    return allowed(&fields, limit)


def max_changed_keys(limits):
    """Return how many keys one request can change at most, however short they are."""
    return limits.memory_bytes // change_memory(1, 0)
