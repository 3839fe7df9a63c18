"""Replaces a key with a collection, so that other clients see either the old value or all of the new one.

A small collection is written in one transaction. Any other is built under a temporary key that expires, and then
renamed. An interrupted attempt is never continued, because its last request may or may not have been executed.
"""

import asyncio
import json
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import chain

from xxhash import xxh3_128_intdigest

from fastkv.codec import MAX_KEY_BYTES
from fastkv.errors import PreconditionFailed
from fastkv.import_export.collections.collection_commands import add_commands, stream_commands
from fastkv.import_export.collections.collection_reader import CollectionReader
from fastkv.import_export.collections.elements import CHUNK_ROWS, Elements, Row
from fastkv.import_export.records import Entry
from fastkv.import_export.redis.resp_client import Connection, Interrupted, RespClient
from fastkv.model.shard_map import slot_of
from fastkv.wire.resp import Command, ReplyError

TEMPORARY_TTL_MS = 600_000
"""Renewed by every request, so only the temporary key of a killed import expires."""
MAX_COMMIT_ATTEMPTS = 100
MAX_REJECTIONS = 20


class CollectionWriter:
    """Compares and writes collections. Its methods raise ReplyError if the cluster refuses one."""

    def __init__(self, client: RespClient, *, replace: bool) -> None:
        self._client = client
        self._replace = replace

    async def is_stored(self, entry: Entry) -> bool:
        """Return whether the key has the same elements as the entry."""

        def compare(connection: Connection) -> bool:
            stored = CollectionReader(connection.call, entry.key).read(entry.type)
            if stored is None:
                return False
            now_ms = time.time() * 1000
            return _digest(entry.type, stored, now_ms) == _digest(entry.type, entry.elements or (), now_ms)

        client = self._client
        return await asyncio.wrap_future(client.threads.submit(client.run, entry.db, compare, slot=slot_of(entry.key)))

    async def put(self, entry: Entry, left_s: Callable[[], float | None], revision: int) -> None:
        """Write a collection, whose TTL `left_s` returns.

        Raises PreconditionFailed if the key has a lease, or is not at `revision` and must not be replaced.
        """
        await asyncio.wrap_future(self._client.threads.submit(self._put, entry, left_s, revision))

    def _put(self, entry: Entry, left_s: Callable[[], float | None], revision: int) -> None:
        abandoned: list[bytes] = []
        self._client.run(
            entry.db, lambda to: self._write(to, entry, left_s, revision, abandoned), writes=True,
            slot=slot_of(entry.key),
        )  # fmt: skip

    def _write(
        self, connection: Connection, entry: Entry, left_s: Callable[[], float | None], revision: int,
        abandoned: list[bytes],
    ) -> None:  # fmt: skip
        """Make one attempt. `abandoned` collects the temporary keys of all attempts."""
        key, elements = entry.key, entry.elements
        assert elements is not None
        if entry.type not in ("stream", "json") and elements.chunk_count == 1:      # theirs can fail after the DEL
            add = add_commands(entry.type, key, list(elements))
            self._commit(connection, entry, revision, lambda: [("DEL", key), *add, _expire(key, left_s())])
            return
        temporary = self._temporary_key(key)
        if abandoned:
            connection.call("DEL", *abandoned)
        abandoned.append(temporary)
        try:
            self._build(connection, temporary, entry.type, elements)
            last: list[Command] = [("HDEL", key, temporary)] if entry.type == "hash" else []
            finish = [("RENAME", temporary, key), *last]
            self._commit(connection, entry, revision, lambda: [_expire(temporary, left_s()), *finish])
        except (ReplyError, PreconditionFailed):
            with suppress(ReplyError, Interrupted):     # it expires anyway
                connection.call("DEL", temporary)
            raise

    def _temporary_key(self, key: bytes) -> bytes:
        """Return an unused key that the permissions for a prefix cover. On a shard, it has the same hash slot."""
        slot = slot_of(key) if self._client.shards else None
        while True:
            suffix = b".importing-" + secrets.token_hex(8).encode()
            temporary = key[: MAX_KEY_BYTES - len(suffix)] + suffix
            if slot is None or slot_of(temporary) == slot:
                return temporary

    def _build(self, connection: Connection, key: bytes, kind: str, elements: Elements) -> None:
        requests: Iterable[Sequence[Command]] = (add_commands(kind, key, rows) for rows in elements.chunks())
        if kind == "hash":      # a field with the temporary name keeps the key alive, even if all others expire
            requests = chain([[("HSET", key, key, b"")]], requests)
        if kind == "stream":
            requests = (list(chunk) for chunk in Elements(stream_commands(key, elements)).chunks())
        size, exists, rejections = CHUNK_ROWS, False, 0
        for commands in requests:
            while commands:
                self._client.check_open()
                part = commands[:size]
                replies = connection.transaction([("EXISTS", key), *part, ("PEXPIRE", key, TEMPORARY_TTL_MS)])
                if replies is None:     # a rate limit; after the wait, only a transaction that is too long meets it
                    rejections += 1
                    size = max(1, size // 2) if rejections > 1 else size
                    if rejections == MAX_REJECTIONS:
                        raise Interrupted("the rate limit is too low")
                    continue
                if exists and not replies[0]:
                    raise Interrupted("the temporary key expired or was deleted")
                commands, exists, rejections = commands[len(part) :], True, 0

    def _commit(
        self, connection: Connection, entry: Entry, revision: int, commands: Callable[[], list[Command]]
    ) -> None:
        for _ in range(MAX_COMMIT_ATTEMPTS):
            connection.call("WATCH", entry.key)
            current = self._client.lookup(entry.db, entry.key)
            if current.lease or (current.revision != revision and not self._replace):
                connection.call("UNWATCH")
                raise PreconditionFailed("another client has written the key during the import")
            if connection.transaction(commands()) is not None:
                return
        raise ReplyError(f"another client changed the key during each of {MAX_COMMIT_ATTEMPTS} attempts")


def _expire(key: bytes, left_s: float | None) -> Command:
    return ("PERSIST", key) if left_s is None else ("PEXPIRE", key, max(1, round(left_s * 1000)))


def _document(text: bytes) -> object:
    """Return a document in a form that does not depend on how it was written."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError):     # the cluster refuses it
        return text


def _digest(kind: str, rows: Iterable[Row], now_ms: float) -> int:
    """Return a hash of the elements. Their order counts only in a list. Delivery times and expired fields do not."""
    total = 0
    for position, row in enumerate(rows):
        cells: object = row
        if kind == "hash" and len(row) == 3 and int(row[2]) <= now_ms:
            continue
        if kind == "list":
            cells = position, row
        elif kind == "json":
            cells = _document(row[0])
        elif kind == "zset":
            cells = row[0], float(row[1]) + 0.0
        elif kind == "stream" and row[0] == b"pending":
            cells = row[:4], row[5]
        elif kind == "stream" and row[0] == b"state":
            cells = row[:3]         # Redis 6 has no highest deleted ID, but deleting a placeholder sets one
        total += xxh3_128_intdigest(repr(cells).encode())
    return total
