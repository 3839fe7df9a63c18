"""Keeps keys from expiring in fastkv before Redis deletes them.

An importer lags. If a key expired on time, a PERSIST or a renewal that Redis executed before the deadline could arrive
after it, and find no key. So each deadline is *held*: it is stored with HOLD_MS added, which moves with the key through
RENAME, and survives a restart of the importer. The cutover *releases* it by subtracting HOLD_MS.
The fields of hashes are treated in the same way.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

from fastkv.import_export.collections.collection_reader import CollectionReader
from fastkv.import_export.follow.target import PAGE_KEYS, Target, Write

HOLD_MS = 10**14
"""About 3,169 years. The sum stays below fastkv's last deadline, in the year 9999."""
FIELD_HOLD_MS = 1 << 45
"""Half of the last deadline of a field."""
READ_DEADLINES = """
local deadlines, hashes = {}, {}
for i, key in ipairs(KEYS) do
    deadlines[i] = redis.call('PEXPIRETIME', key)
    if redis.call('OBJECT', 'ENCODING', key) == 'listpackex' then hashes[#hashes + 1] = key end
end
return {deadlines, hashes}
"""


class _Deadline(NamedTuple):
    """The stored deadline of a key, or of one of its fields."""

    key: bytes
    field: bytes | None
    stored_ms: int

    @property
    def released_ms(self) -> int:
        """The true deadline if this one is held, and otherwise a negative number."""
        return self.stored_ms - (HOLD_MS if self.field is None else FIELD_HOLD_MS)

    def write(self, db: int, deadline: bytes) -> Write:
        if self.field is None:
            return db, (b"PEXPIREAT", self.key, deadline)
        return db, (b"HPEXPIREAT", self.key, deadline, b"FIELDS", b"1", self.field)

    def hold(self, db: int) -> Write:
        return self.write(db, held(self.stored_ms) if self.field is None else held_field(self.stored_ms))


def held(deadline_ms: int, hold_ms: int = HOLD_MS) -> bytes:
    """Return the deadline to store while following."""
    return b"%d" % (hold_ms + min(max(deadline_ms, 0), hold_ms - 1))


held_field = partial(held, hold_ms=FIELD_HOLD_MS)


def release(target: Target, db: int, keys: Sequence[bytes], after_ms: int) -> list[bytes]:
    """Release the held deadlines from `after_ms` on, and return the keys that have earlier ones."""
    earlier: dict[bytes, None] = {}
    for page in _read(target, db, keys):
        found = [each for each in page if each.released_ms >= 0]
        earlier |= {each.key: None for each in found if each.released_ms < after_ms}
        if released := [each for each in found if each.released_ms >= after_ms]:
            first_ms = min(each.released_ms for each in released)
            if target.state.first_deadline_ms is not None:
                first_ms = min(first_ms, target.state.first_deadline_ms)
            writes = [each.write(db, b"%d" % each.released_ms) for each in released]
            target.apply_in_parts(writes, target.state._replace(first_deadline_ms=first_ms))
    return list(earlier)


def hold_again(target: Target) -> None:
    """Hold the deadlines that an interrupted cutover has released, unless it is too late for one of them."""
    if target.state.first_deadline_ms is None or target.state.first_deadline_ms <= target.now_ms():
        return
    for db, keys in target.scan_expiring():
        for page in _read(target, db, keys):
            if writes := [each.hold(db) for each in page if each.released_ms < 0]:
                target.apply_in_parts(writes)
    target.apply([], target.state._replace(first_deadline_ms=None), needs_all_keys=True)


def _read(target: Target, db: int, keys: Sequence[bytes]) -> Iterator[list[_Deadline]]:
    """Yield pages of the deadlines of keys, and of their fields."""
    deadlines, hashes = target.read(db, "EVAL_RO", READ_DEADLINES, len(keys), *keys) if keys else ([], [])
    yield [_Deadline(key, None, stored_ms) for key, stored_ms in zip(keys, deadlines, strict=True) if stored_ms >= 0]
    fields = (
        _Deadline(key, row[0], int(row[2]))
        for key in hashes
        for row in CollectionReader(partial(target.read, db), key).read("hash") or ()
        if len(row) == 3
    )
    while page := list(islice(fields, PAGE_KEYS)):
        yield page
