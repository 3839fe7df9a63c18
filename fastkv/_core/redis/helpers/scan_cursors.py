"""SCAN's cursors. A cursor is the hash of the last key, so it means the same on every node."""

import hashlib
from collections import OrderedDict
from collections.abc import Callable

from fastkv._core.codes import MAX_KEY_BYTES

CURSOR_BITS = 53
"""Some clients store numbers as doubles."""
MAX_CURSORS = 10_000
MAX_KEYS_BYTES = 4 << 20


def cursor_for(key: bytes) -> int:
    """Return the cursor for the position after `key`. It is never 0, which marks the start and the end of a scan."""
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest(), "little") >> (64 - CURSOR_BITS) or 1


class ScanCursors:
    """The keys of the latest cursors. A scan then resumes without a search, even if its key has been deleted."""

    def __init__(self) -> None:
        self.keys: OrderedDict[int, bytes] = OrderedDict()
        self._nbytes = 0
        self.on_issue: Callable[[bytes], None] = lambda key: None

    def remember(self, key: bytes) -> int:
        """Store the key of a cursor, and return the cursor."""
        cursor = cursor_for(key)
        if len(key) <= MAX_KEY_BYTES:
            self._nbytes += len(key) - len(self.keys.get(cursor, b""))
            self.keys[cursor] = key
            self.keys.move_to_end(cursor)
        while len(self.keys) > MAX_CURSORS or self._nbytes > MAX_KEYS_BYTES:
            self._nbytes -= len(self.keys.popitem(last=False)[1])
        return cursor

    def issue(self, key: bytes) -> bytes:
        """Return the cursor after a key as a reply."""
        self.on_issue(key)
        return b"%d" % self.remember(key)
