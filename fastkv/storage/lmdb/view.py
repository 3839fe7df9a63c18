"""A view of the LMDB store: a read transaction, and ranges of records within it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import lmdb


class LmdbView:
    """The store at one moment. `closed` is called once, after its transaction has ended."""

    def __init__(
        self, transaction: lmdb.Transaction[bytes], data: lmdb._Database, *, closed: Callable[[], None]
    ) -> None:
        self._transaction: lmdb.Transaction[bytes] | None = transaction
        self._data = data
        self._closed = closed

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """(key, record) of [start, end) in order, or backwards; an empty `end` is no bound."""
        assert self._transaction is not None, "the view is closed"
        cursor: lmdb.Cursor[bytes] = self._transaction.cursor(db=self._data)
        with cursor:
            # The cursor's own iterators take a fraction of the time of a call for each step.
            if reverse:
                found = cursor.set_range(end) if end else False
                found = cursor.prev() if found else cursor.last()
                for item in cursor.iterprev() if found else ():
                    if item[0] < start:
                        return
                    yield item
            else:
                found = cursor.set_range(start) if start else cursor.first()
                for item in cursor.iternext() if found else ():
                    if end and item[0] >= end:
                        return
                    yield item

    def close(self) -> None:
        """End the transaction. Closing twice is harmless."""
        if self._transaction is not None:
            self._transaction.abort()
            self._transaction = None
            self._closed()
