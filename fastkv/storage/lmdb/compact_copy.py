"""A copy of a running store without its free pages, which can then replace the store's file (docs/adr/0073).

The keys are copied in order, a chunk at a time, between the store's checkpoints. Each checkpoint also writes to the
copy whatever it changes below the copy's position. So no transaction stays open, and the writers never wait for it.

Until the rename, the copy is only a temporary file, and it is removed at the next start. At the rename, both files are
durable and have the same state, so a crash may leave either one.
"""

import shutil
import threading
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import takewhile
from pathlib import Path

import lmdb

from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.storage.lmdb.format import (
    DATA_FILE,
    DATABASES,
    EXTENDED_TREE,
    IDENTITY_KEY,
    LOCK_FILE,
    META_KEY,
    NAMED_DATABASES,
    encode_meta,
)
from fastkv.storage.lmdb.part_writer import Databases, PartWriter
from fastkv.storage.lmdb.prepare import create
from fastkv.storage.lmdb.snapshot import READERS, reserve_lock_file
from fastkv.storage.lmdb.verify import NO_LIMIT, MetaPage, verify
from fastkv.support.fsync import sync_directory, sync_file

CHUNK_BYTES = 4 << 20
KEY_BYTES = 128
"""Counted for each key in a chunk, so that a chunk of small keys takes no longer."""


def directory_for(store: Path) -> Path:
    """Return the directory of a store's copy."""
    return store.with_name("store.copy")


class CompactCopy:
    """The copy of one store. Its methods raise lmdb.Error and OSError, after which it must be discarded."""

    def __init__(self, store: Path) -> None:
        self._store, self._directory = store, directory_for(store)
        self._environment: lmdb.Environment | None = None
        self.position: bytes | None = b""
        """The key at which copying continues, or None once the copy is complete."""
        self.is_verified = False
        """Whether the copy is complete, and has matched the state hash."""
        self.failure: BaseException | None = None
        """Why the copy cannot be used. It is not written any more."""
        self._verifier: threading.Thread | None = None

    def fail(self, failure: BaseException) -> None:
        """Record the first failure."""
        self.failure = self.failure or failure

    @property
    def has_begun(self) -> bool:
        """Whether its file exists."""
        return self._environment is not None

    def begin(self, identity: bytes, map_bytes: int) -> None:
        """Create an empty copy."""
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir()
        reserve_lock_file(self._directory, READERS)
        create(self._directory)
        self._environment = lmdb.open(str(self._directory), map_size=map_bytes, max_dbs=NAMED_DATABASES, sync=False)
        self._databases = Databases(*map(self._environment.open_db, (*DATABASES, EXTENDED_TREE)))
        with self._environment.begin(db=self._databases.meta, write=True) as transaction:
            transaction.put(IDENTITY_KEY, identity)
            transaction.put(META_KEY, encode_meta(StoreMeta()))
        self._checksums = StoreChecksums.compute(self._directory / DATA_FILE)

    def extend(self, items: Iterable[tuple[bytes, bytes]], meta: StoreMeta) -> None:
        """Copy the next chunk of `items`, which are the store's keys from `position` on."""
        position = None

        def chunk() -> Iterator[tuple[bytes, bytes]]:
            nonlocal position
            nbytes = 0
            for key, record in items:
                if nbytes >= CHUNK_BYTES:
                    position = key
                    return
                nbytes += KEY_BYTES + len(key) + len(record)
                yield key, record

        self._write(Changes(chunk, urgent=lambda: False), meta)
        self.position = position

    def follow(self, changes: Changes, meta: StoreMeta) -> None:
        """Write what a checkpoint has changed in the part that is already copied."""
        position = self.position
        copied = partial(takewhile, lambda item: position is None or item[0] < position)
        self._write(replace(changes, data=lambda: copied(changes.data())), meta)

    def _write(self, changes: Changes, meta: StoreMeta) -> None:
        assert self._environment is not None
        writer = PartWriter(self._environment, self._databases, self._commit)
        try:
            writer.write(changes, meta)
        finally:
            writer.transaction.abort()      # unless it is committed

    def _commit(self, transaction: lmdb.Transaction[bytes]) -> None:
        transaction.commit()
        with self._checksums.file.open("rb") as file:
            self._checksums.follow_commit(file.fileno())
            sync_file(file.fileno())

    def start_verifying(self) -> None:
        """Check the complete copy against its state hash, on a thread. It may be written meanwhile."""
        assert self._environment is not None
        pinned = self._environment.begin(), self._checksums.meta
        self._verifier = threading.Thread(target=self._verify, args=pinned, name="verify copy", daemon=True)
        self._verifier.start()

    def _verify(self, transaction: lmdb.Transaction[bytes], meta: MetaPage) -> None:
        try:
            with transaction:
                verify(self._directory / DATA_FILE, content_limit_bytes=NO_LIMIT, pinned=meta)
        except Exception as error:      # every error must reach the event loop
            self.fail(error)
        else:
            self.is_verified = True

    def replace_store(self) -> StoreChecksums:
        """Rename the copy to the store's file, durably, and return its checksums. The store must be closed."""
        self._close()
        (self._directory / LOCK_FILE).rename(self._store / LOCK_FILE)       # the old one may name a transaction
        (self._directory / DATA_FILE).rename(self._store / DATA_FILE)
        sync_directory(self._store)
        self._directory.rmdir()
        self._checksums.file = self._store / DATA_FILE
        return self._checksums

    def discard(self) -> None:
        """Remove the copy, once it is no longer being verified."""
        if self._verifier is not None:
            self._verifier.join()
        self._close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def _close(self) -> None:
        if self._environment is not None:
            self._environment.close()
            self._environment = None
