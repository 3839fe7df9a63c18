"""Copies the marked JSON documents from Redis by value (ADR 157).

Each value is read in one transaction with Redis' offset, and is applied when the stream has reached exactly that
offset. An earlier RENAME or COPY therefore never sees it, and a later change marks the document again.
"""

import time
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from fastkv.import_export.database_choice import DatabaseChoice
from fastkv.import_export.follow.deadlines import held
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.primary import Position, Primary
from fastkv.import_export.follow.server import BUSY, parse_info
from fastkv.import_export.follow.stale_marks import MARK, UNMARK
from fastkv.import_export.follow.target import Target, Write
from fastkv.import_export.records import name_key
from fastkv.rdb.documents import TYPE_NAME
from fastkv.wire.resp import Command, encode_command

MAX_PAGE_DOCUMENTS = 1000
PAGE_BYTES = 1 << 20
"""The number of documents in a page adapts, so that their values have about this size."""
INTERVAL_S = 0.05
"""The wait between passes, so that a busy document is not copied for each of its changes."""
PERMISSIONS = "+multi +exec +select +type +pttl +json.get ~*"


class _Copy(NamedTuple):
    """The writes that make a key what it is at a position of Redis."""

    position: Position
    writes: list[Write]


class Documents:
    """Visits the marks in passes, a page at a time."""

    def __init__(self, primary: Primary, target: Target, choice: DatabaseChoice) -> None:
        self._primary = primary
        self._target = target
        self._choice = choice
        self._copies: deque[_Copy] = deque()
        """Read from Redis, but ahead of the stream."""
        self._keys: list[tuple[int, bytes]] = []
        """Marked, and not yet read in this pass."""
        self._cursor = b"0"
        self._page_size = 1
        self._next_read_s = 0.0
        self.has_stale = True
        """Whether there may be a mark."""
        self.passes = 0
        """The number of passes that have begun."""

    def notice(self, writes: Iterable[Write]) -> None:
        """Note the marks among writes that were applied."""
        self.has_stale = self.has_stale or any(command[0] == MARK for _, command in writes)

    def read_page(self, replication_id: str) -> None:
        """Read the next documents, unless some still wait for the stream. Raises Disconnected or FollowError."""
        if self._copies and self._copies[0].position.replication_id != replication_id:
            self._copies.clear()        # after a failover, their offsets may mean something else
        if self._copies or not self.has_stale:
            return
        is_whole_pass = False
        while not self._keys:
            if self._cursor == b"0":
                if is_whole_pass:
                    self.has_stale = False
                    return
                self.passes, is_whole_pass = self.passes + 1, True
            self._cursor, self._keys = self._target.scan_stale(self._cursor)
        if time.monotonic() < self._next_read_s:
            return
        page = self._keys[: self._page_size]
        self._copies.extend(self._read(page))
        del self._keys[: len(page)]
        if not self._keys and self._cursor == b"0":
            self._next_read_s = time.monotonic() + INTERVAL_S
        nbytes = sum(len(command[-1]) for copy in self._copies for _, command in copy.writes)
        self._page_size = max(1, min(2 * self._page_size, MAX_PAGE_DOCUMENTS, len(page) * PAGE_BYTES // (nbytes + 1)))

    def take_ready(self, replication_id: str, offset: int) -> list[list[Write]]:
        """Return the writes of each document that was read at this position of the stream."""
        ready = []
        while self._copies and self._copies[0].position.offset <= offset:
            if (copy := self._copies.popleft()).position == (replication_id, offset):      # otherwise the mark stays
                ready.append(copy.writes)
        return ready

    def _read(self, page: Sequence[tuple[int, bytes]]) -> list[_Copy]:
        commands: list[Command] = []
        for db, key in page:        # a transaction of a Redis Cluster has one hash slot
            source_db = db if self._choice.source is None else self._choice.source
            reads = ("TYPE", key), ("PTTL", key), ("JSON.GET", key), ("INFO", "replication")
            commands += ("SELECT", source_db), ("MULTI",), *reads, ("EXEC",)
        replies, width = self._pipeline(commands), len(commands) // len(page)
        copies = [self._to_copy(*each, replies[at * width : (at + 1) * width]) for at, each in enumerate(page)]
        return sorted(copies, key=lambda copy: copy.position.offset)

    def _pipeline(self, commands: Sequence[Command]) -> list[Any]:
        from redis import ResponseError

        replies = []
        with self._primary.connect() as connection:
            connection.send_packed_command([b"".join(map(encode_command, commands))])
            for _ in commands:
                try:
                    replies.append(connection.read_response())
                except ResponseError as error:
                    replies.append(error)
        return replies

    def _to_copy(self, db: int, key: bytes, replies: list[Any]) -> _Copy:
        from redis.exceptions import AskError

        executed = replies[-1]
        error = next((reply for reply in replies if isinstance(reply, Exception)), None)
        if isinstance(error, AskError):     # or MOVED: the key has left this shard
            return _Copy(self._primary.position(), [(db, (b"DEL", key)), (db, (UNMARK, key))])
        if error is None and executed[0] == TYPE_NAME.encode() and isinstance(executed[2], Exception):
            error = executed[2]
        if error is not None:
            if str(error).startswith(BUSY):
                raise Disconnected(f"{self._primary.name}: {error}")
            raise FollowError(
                f"cannot read the JSON document {name_key(key, db)} from {self._primary.name}: {error}. Following "
                f"documents needs the permissions {PERMISSIONS}. Remove the cause and run the command again"
            )
        kind, left_ms, text, info = executed
        commands: list[Sequence[bytes]] = [(b"JSON.SET", key, b"$", text)] if kind == TYPE_NAME.encode() else []
        if kind == b"none":
            commands.append((b"DEL", key))
        elif left_ms < 0:
            commands.append((b"PERSIST", key))
        else:       # the stream has set the exact deadline, unless the key was deleted here
            commands.append((b"PEXPIREAT", key, held(time.time_ns() // 1_000_000 + left_ms), b"NX"))
        writes: list[Write] = [(db, command) for command in (*commands, (UNMARK, key))]
        return _Copy(self._primary.position_in(parse_info(info)), writes)
