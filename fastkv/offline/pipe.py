"""A backup or an etcd snapshot that arrives through a pipe.

Both are trees of pages that must be read out of order, and only their last bytes show that they are complete. So they
are written to a file first, and then verified like any other file.
"""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from fastkv.errors import BadBackup, FastKVError
from fastkv.storage.backup.backup_format import Stage, describe_other_file
from fastkv.storage.direct_io import CHUNK_BYTES, DirectWriter
from fastkv.support.file_kinds import BBOLT, HEAD_BYTES, STORE, identify


@dataclass(frozen=True, slots=True)
class Pipe:
    """A buffered stream that can be read only once, and its name in messages."""

    stream: BinaryIO
    name: str

    def __str__(self) -> str:
        return self.name

    @contextmanager
    def saved_to(self, path: Path, stage: Stage) -> Iterator[None]:
        """Write the stream into the empty file `path`. Errors in the block name the stream instead of that file.

        Raises BadBackup if the stream is empty or another kind of file, or OSError.
        """
        with stage(f"reading {self}"), path.open("r+b") as file, closing(DirectWriter(file.fileno())) as writer:
            head = self._read(HEAD_BYTES)
            if not head:
                raise BadBackup(f"{self} is empty: check the command that writes the backup to it")
            if identify(head) not in (STORE, BBOLT):
                raise BadBackup(describe_other_file(self.name, head) or f"{self} is not a fastkv backup")
            writer.write(head)
            while chunk := self._read(CHUNK_BYTES):
                writer.write(chunk)
            writer.flush()
        try:
            yield
        except FastKVError as error:
            error.args = (str(error).replace(os.fspath(path), self.name),)
            raise

    def _read(self, nbytes: int) -> bytes:
        try:
            return self.stream.read(nbytes)
        except OSError as error:
            raise BadBackup(f"cannot read {self}: {error.strerror or error}") from error
