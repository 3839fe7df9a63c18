"""A one-page scan, for testing commands without a node."""

from __future__ import annotations

from fastkv._core.client.escape import format_page
from fastkv.client import Item
from fastkv.wire.client import Record, encode_scan_page
from tests.core.scan_items import encoded


class FakeScan:
    """The part of `SyncScan` that commands use."""

    def __init__(self, items: list[Item]) -> None:
        self._pages = iter([items])

    def next_page(self) -> list[Item]:
        return next(self._pages, [])

    def next_lines(self) -> bytes:
        items = self.next_page()
        rows = b"".join(encoded((item.key, Record(0, 0, 0, 0, item.value or b""))) for item in items)
        return format_page(
            encode_scan_page(1, len(items), b"", rows), len(items), any(item.value is None for item in items)
        )
