"""Runs of single storage components for `storage_node.run_in_process`. Each reports what a node would rely on."""

import json
import os
import queue
import signal
import threading
from dataclasses import replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from fastkv._core.state.state_hash import hash_of
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.snapshot import pending_install, read_meta
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.wal.segments import SegmentPreparer
from fastkv.storage.wal.wal import Wal
from tests.faults.storage_node import RUN_TIMEOUT_S, entries, load_snapshot

CLUSTER, NODE_ID = "cluster", "node-1"
SEGMENT_BYTES = 4096
LONG_ENTRIES = 40
"""This many of `storage_node.entries` exceed one segment."""


def _die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


class _Store:
    """An open store, with a queue in place of the event loop."""

    def __init__(self, path: Path) -> None:
        self._posted: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.store = LmdbStore(
            path,
            cluster="fastkv",
            node_id=NODE_ID,
            map_bytes=16 << 20,
            post_to_loop=lambda callback, *arguments: self._posted.put((callback, arguments)),
        )

    def until(self, outcome: list[BaseException | None]) -> None:
        """Run posted callbacks until there is an outcome, and raise it if it is an error."""
        while not outcome:
            callback, arguments = self._posted.get(timeout=RUN_TIMEOUT_S)
            callback(*arguments)
        if outcome[0] is not None:
            raise outcome[0]


def checkpoints(path: Path, pipe: Connection, count: int) -> None:
    """Report the store's applied index, write checkpoints, and die by SIGKILL."""
    opened = _Store(path)
    applied = opened.store.meta.applied_index
    pipe.send_bytes(json.dumps({"applied": applied}).encode())
    for index in range(applied + 1, applied + count + 1):
        outcome: list[BaseException | None] = []
        items = [(b"%04d" % number, b"%d " % index * 20) for number in range(50)]
        meta = StoreMeta(index, 1, index, len(items), hash_of(items))
        opened.store.checkpoint(Changes(lambda items=items: items), meta, outcome.append)  # type: ignore[misc]
        opened.until(outcome)
        pipe.send_bytes(json.dumps({"applied": index}).encode())
    _die()


def receive(path: Path, pipe: Connection, snapshot: Path, overtaken: bool = False) -> None:
    """Receive and verify a snapshot without installing it. With `overtaken`, then checkpoint past its index."""
    opened = _Store(path)
    info, content = load_snapshot(snapshot)
    incoming = opened.store.receive(info)
    incoming.write(content[incoming.offset :])
    outcome: list[BaseException | None] = []
    incoming.finish(outcome.append)
    opened.until(outcome)
    if overtaken:
        outcome.clear()
        meta = replace(opened.store.meta, applied_index=info.applied_index + 1, applied_term=1)
        opened.store.checkpoint(Changes(tuple), meta, outcome.append)
        opened.until(outcome)
    _die()


def pending(path: Path, pipe: Connection) -> None:
    """Report which snapshot awaits installation."""
    pipe.send_bytes(json.dumps({"pending": pending_install(path)}).encode())


def roll(path: Path, pipe: Connection) -> None:
    """Write entries until the log rolls into its second segment. A third is never prepared."""
    make = SegmentPreparer._create_segment

    def make_only_the_second(self: SegmentPreparer, segment_id: int, nbytes: int) -> None:
        if segment_id > 2:
            threading.Event().wait()
        make(self, segment_id, nbytes)

    SegmentPreparer._create_segment = make_only_the_second  # type: ignore[method-assign]
    wal = Wal(path, cluster=CLUSTER, node_id=NODE_ID, segment_bytes=SEGMENT_BYTES)
    while wal._current.segment_id < 2:
        index = wal.last_index + 1
        wal.wait(wal.append(None, [entries(index, 1, 1)]))
        pipe.send_bytes(json.dumps({"index": index}).encode())
    _die()


def prepare(path: Path, pipe: Connection) -> None:
    """Open a log and wait until its second segment is prepared."""
    wal = Wal(path, cluster=CLUSTER, node_id=NODE_ID, segment_bytes=SEGMENT_BYTES)
    while not wal._preparer.ready_bytes:
        wal.poll()
    _die()


def last_index(path: Path, pipe: Connection) -> None:
    """Report the log's last index."""
    wal = Wal(path, cluster=CLUSTER, node_id=NODE_ID, segment_bytes=SEGMENT_BYTES)
    pipe.send_bytes(json.dumps({"index": wal.last_index}).encode())
    wal.close()


def store_meta(path: Path, pipe: Connection) -> None:
    """Report the checkpoint metadata of a running but idle node's store."""
    meta, _ = read_meta(path / DATA_FILE)
    pipe.send_bytes(json.dumps([meta.applied_index, meta.revision, meta.key_count, meta.state_hash]).encode())
