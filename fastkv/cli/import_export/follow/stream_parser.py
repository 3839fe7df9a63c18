"""Splits the replication stream into commands, and counts its offset."""

from __future__ import annotations

from fastkv.cli.import_export.follow.errors import FollowError

MAX_HEADER_BYTES = 32
ARRAY, STRING = b"*$"


class StreamParser:
    """Parses the stream after an offset. It keeps only the incomplete command in memory."""

    def __init__(self, offset: int) -> None:
        self._offset = offset
        """The offset before `_unparsed`."""
        self._unparsed = bytearray()
        self._needed_bytes = 0
        self._words: list[bytes] = []
        self._missing_words = 0

    def feed(self, data: bytes) -> list[tuple[list[bytes], int]]:
        """Return the commands that `data` completes, each with the offset of its end."""
        self._unparsed += data
        if len(self._unparsed) < self._needed_bytes:
            return []
        data, words, missing = bytes(self._unparsed), self._words, self._missing_words
        commands, at, self._needed_bytes = [], 0, 0
        while (end := data.find(b"\r\n", at, at + MAX_HEADER_BYTES)) >= 0:
            digits = data[at + 1 : end]
            if data[at] != (STRING if missing else ARRAY) or not digits.isdigit():
                raise self._invalid(data, at)
            if not missing:
                missing, at = int(digits), end + 2
                continue
            stop = end + 4 + int(digits)
            if stop > len(data):
                self._needed_bytes = stop - at
                break
            words.append(data[end + 2 : stop - 2])
            missing, at = missing - 1, stop
            if not missing:
                commands.append((words, self._offset + at))
                words = []
        if end < 0 and len(data) - at >= MAX_HEADER_BYTES:
            raise self._invalid(data, at)
        del self._unparsed[:at]
        self._offset, self._words, self._missing_words = self._offset + at, words, missing
        return commands

    def _invalid(self, data: bytes, at: int) -> FollowError:
        found = data[at : at + 16]
        return FollowError(f"invalid replication stream at offset {self._offset + at}: expected RESP, got {found!r}")
