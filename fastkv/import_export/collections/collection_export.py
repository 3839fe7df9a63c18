"""Adds the elements to the collections of an export. They are read after the scan, so they may have changed since."""

import pickle
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

from fastkv.client import Item
from fastkv.codec.items import TYPES_WITH_VALUES
from fastkv.errors import NotDone
from fastkv.import_export.collections.collection_reader import PAGE_SIZES, CollectionReader, is_same_stream
from fastkv.import_export.collections.elements import Elements
from fastkv.import_export.redis.resp_client import THREADS, RespClient
from fastkv.wire.resp import ReplyError

KEEPS_CHANGING = (
    "it is too large for one request and changed during every attempt; pause its writers, or export a restored backup"
)


@dataclass(frozen=True, slots=True)
class Found:
    """A key as it is exported. `item` does not exist if the key was deleted after the scan."""

    db: int
    item: Item
    elements: Elements | None = None
    changed: bool = False
    """Whether this is a later state than that of the scan."""
    failure: str = ""
    """Why the key cannot be exported."""


class CollectionExport:
    """Reads collections in parallel. With `stale`, they are left out if the cluster cannot serve them."""

    def __init__(self, client: RespClient, *, stale: bool) -> None:
        self._client = client
        self._stale = stale
        self._outage = ""

    def complete(self, scan: Iterable[tuple[int, Item]]) -> Iterator[Found]:
        """Yield the keys of a scan in order, with their elements."""
        window: deque[Future[Found] | Found] = deque()
        for db, item in _without_pauses(iter(scan)):
            has_value = item.value is not None
            window.append(Found(db, item) if has_value else self._client.threads.submit(self._fetch, db, item))
            while window and (isinstance(window[0], Found) or len(window) > 2 * THREADS):
                yield _result(window.popleft())
        yield from map(_result, window)

    def _fetch(self, db: int, item: Item) -> Found:
        try:
            return Found(db, item, failure=self._outage) if self._outage else self._read(db, item)
        except ReplyError as error:
            return Found(db, item, failure=str(error))
        except NotDone as error:
            if not self._stale:
                raise
            self._outage = f"reading a collection requires a leader ({error})"
            return Found(db, item, failure=self._outage)

    def _read(self, db: int, scanned: Item) -> Found:
        """Read one state of a collection. Every change of its elements gives the key a new revision."""
        before, earlier = scanned, None
        for page_size in PAGE_SIZES:
            elements, atomic = self._read_once(db, before, page_size)
            after = self._client.lookup(db, scanned.key)
            changed = after.revision != scanned.revision
            if after.type in TYPES_WITH_VALUES:      # or missing
                return Found(db, after, changed=changed)
            if elements and (after.revision == before.revision or (atomic and after.type == before.type)):
                return Found(db, after, elements, changed)
            if is_same_stream(after.type, earlier, elements) and after.type == before.type:
                return Found(db, after, elements, changed)
            before, earlier = after, elements
        return Found(db, scanned, failure=KEEPS_CHANGING)

    def _read_once(self, db: int, item: Item, page_size: int) -> tuple[Elements | None, bool]:
        def call(*command: bytes | str | int) -> object:
            return self._client.run(db, lambda connection: connection.call(*command))

        reader = CollectionReader(call, item.key, page_size)
        return reader.read(item.type), reader.was_atomic


def _result(found: Future[Found] | Found) -> Found:
    return found if isinstance(found, Found) else found.result()


def _without_pauses(scan: Iterator[tuple[int, Item]]) -> Iterator[tuple[int, Item]]:
    """Finish the scan before its first collection is read, because a node releases the view of a scan that pauses."""
    for first in scan:
        if first[1].value is not None:
            yield first
            continue
        with tempfile.TemporaryFile() as spool, suppress(EOFError):
            for each in chain([first], scan):
                pickle.dump(each, spool)
            spool.seek(0)
            while True:
                yield pickle.load(spool)
