"""Keeps keys from expiring in fastkv before Redis deletes them.

A follower lags. If a key expired on time, a PERSIST or a renewal that Redis executed before the deadline could arrive
after it, and find no key. So each deadline is *held*: it is stored with HOLD_MS added, which moves with the key through
RENAME, and survives a restart of the follower. The cutover *releases* it by subtracting HOLD_MS.
"""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.cli.import_export.follow.target import Target, Write

HOLD_MS = 10**14
"""About 3,169 years. The sum stays below fastkv's last deadline, in the year 9999."""
READ_DEADLINES = """
local deadlines = {}
for i, key in ipairs(KEYS) do deadlines[i] = redis.call('PEXPIRETIME', key) end
return deadlines
"""


def held(deadline_ms: int) -> bytes:
    """Return the deadline to store while following."""
    return b"%d" % (HOLD_MS + min(max(deadline_ms, 0), HOLD_MS - 1))


def release(target: Target, db: int, keys: Sequence[bytes], after_ms: int) -> list[bytes]:
    """Release the held deadlines from `after_ms` on, and return the keys whose deadlines are earlier."""
    found = [(key, stored_ms - HOLD_MS) for key, stored_ms in _read(target, db, keys) if stored_ms >= HOLD_MS]
    if released := [(key, deadline_ms) for key, deadline_ms in found if deadline_ms >= after_ms]:
        first_ms = min(deadline_ms for _, deadline_ms in released)
        if target.state.first_deadline_ms is not None:
            first_ms = min(first_ms, target.state.first_deadline_ms)
        writes: list[Write] = [(db, (b"PEXPIREAT", key, b"%d" % deadline_ms)) for key, deadline_ms in released]
        target.apply_in_parts(writes, target.state._replace(first_deadline_ms=first_ms))
    return [key for key, deadline_ms in found if deadline_ms < after_ms]


def hold_again(target: Target) -> None:
    """Hold the deadlines that an interrupted cutover has released, unless it is too late for one of them."""
    if target.state.first_deadline_ms is None or target.state.first_deadline_ms <= target.now_ms():
        return
    for db, keys in target.scan_expiring():
        released = [(key, stored_ms) for key, stored_ms in _read(target, db, keys) if 0 <= stored_ms < HOLD_MS]
        if released:
            target.apply_in_parts([(db, (b"PEXPIREAT", key, held(deadline_ms))) for key, deadline_ms in released])
    target.apply([], target.state._replace(first_deadline_ms=None), needs_all_keys=True)


def _read(target: Target, db: int, keys: Sequence[bytes]) -> list[tuple[bytes, int]]:
    deadlines = target.read(db, "EVAL_RO", READ_DEADLINES, len(keys), *keys) if keys else []
    return list(zip(keys, deadlines, strict=True))
