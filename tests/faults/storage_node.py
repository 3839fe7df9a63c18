"""Runs a node's storage layer in child processes that may be killed at any moment.

The directory, log, store and state machine are the real ones, opened by `NodeBuilder`. There is no consensus: as in a
single-node cluster, everything in the log is committed. Entry i puts key i, so the state at any index is known. A run
reports each promise (an acknowledged entry, a vote, its disk number, that it must not bootstrap a cluster) on a pipe
once it is durable, and later runs must keep it.
"""

import json
import multiprocessing
import os
import queue
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.config import ClusterSettings, NodeConfig, StorageSettings
from fastkv.kv.store import Snapshot, SnapshotInfo
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.server.builder import NodeBuilder
from fastkv.storage.directory import DataDirectory
from tests.storage.postgres.engines import LMDB, Engine

NODE_ID = "node-1"
RUN_TIMEOUT_S = 60.0
STORAGE = StorageSettings(
    segment_bytes=8192, memtable_bytes=4096, checkpoint_wal_bytes=16_384, lmdb_map_bytes=16 << 20
)
"""Small, so that a hundred entries roll segments, recycle them, and write checkpoints."""


def key_of(index: int) -> bytes:
    """Return the key that entry `index` puts."""
    return b"key %08d" % index


def value_of(index: int) -> bytes:
    """Return the value that entry `index` puts."""
    return b"%d " % index * (1 + index * 7 % 40)


def entries(first: int, count: int, term: int) -> Segment:
    """Return a segment of `count` entries from index `first`."""
    builder = BatchBuilder()
    for index in range(first, first + count):
        builder.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key_of(index), value_of(index)))
    return Segment(first, term, builder.take())


@dataclass
class Promises:
    """The promises of all runs so far."""

    index: int = 0
    term: int = 0
    disk: int = 0
    joins: bool = False

    def take(self, said: dict[str, Any]) -> None:
        """Add a promise."""
        self.index = max(self.index, said.get("index", 0))
        self.term = max(self.term, said.get("term", 0))
        self.disk = self.disk or said.get("disk", 0)
        self.joins = self.joins or said.get("joins", False)


@dataclass(frozen=True)
class Plan:
    """The workload of one run. At its end the run kills itself, unless a fault has killed it earlier."""

    steps: int
    batch: int = 2
    joins_at: int = -1
    """The step at which the node records that it must not bootstrap a cluster."""
    snapshot: str = ""
    """A snapshot to install, as `save_snapshot` wrote it."""
    snapshot_at: int = -1
    idle: bool = field(default=False)
    """Whether the run writes no entries."""
    engine: Engine = LMDB


class StorageNode:
    """The storage layer of a node."""

    def __init__(self, path: Path, node_id: str = NODE_ID, engine: Engine = LMDB) -> None:
        self._posted: queue.SimpleQueue[tuple[Callable[..., object], tuple[object, ...]]] = queue.SimpleQueue()
        storage = STORAGE
        if engine.postgres is not None:
            storage = replace(STORAGE, engine="postgres", postgres=engine.postgres)
        config = NodeConfig(node_id, cluster=ClusterSettings(data_dir=path), storage=storage)
        self.directory = DataDirectory.open(config.data_dir, cluster=config.cluster.name, node_id=node_id)
        parts = NodeBuilder(
            config,
            self.directory,
            post_to_loop=lambda callback, *arguments: self._posted.put((callback, arguments)),
            on_checkpoint=lambda seconds: None,
            on_corrupt=lambda *reported: None,
            on_disk_measured=lambda: None,
            on_history_gap=lambda: None,
            wake=lambda: None,
        )
        self.log, self.store, self.machine = parts.log, parts.store, parts.machine
        self.hard_state = self.log.recovered.hard_state
        for run in self.log.recovered.segments:
            if run.last_index > self.machine.applied_index:
                self.machine.apply(run, self.machine.applied_index + 1, run.last_index, None)

    def vote(self, term: int) -> None:
        """Vote in a term."""
        self.hard_state = HardState(term, NODE_ID, 0)
        self.log.wait(self.log.append(self.hard_state, []))

    def write(self, count: int) -> None:
        """Append entries, and apply them once they are durable."""
        run = entries(self.log.last_index + 1, count, self.hard_state.term)
        self.log.wait(self.log.append(None, [run]))
        self.machine.apply(run, run.first_index, run.last_index, None)
        self.run_maintenance()

    def run_maintenance(self) -> None:
        """Do a node's periodic work: tick, run posted callbacks, checkpoint and compact."""
        self.machine.tick()
        self.log.poll()
        while not self._posted.empty():
            self._run_posted()
        if self.machine.checkpointer.is_due:
            self.machine.checkpointer.start()
        self.log.compact(self.machine.checkpointer.stored_index)

    def _run_posted(self) -> None:
        callback, arguments = self._posted.get(timeout=RUN_TIMEOUT_S)
        callback(*arguments)

    def wait_for_checkpoint(self) -> None:
        """Wait for the checkpoint in progress."""
        while self.machine.checkpointer.is_writing:
            self._run_posted()

    def install(self, info: SnapshotInfo, content: bytes) -> None:
        """Receive and install a snapshot if it is ahead of the state, as `node.replication.snapshot_install` does."""
        self.wait_for_checkpoint()
        if info.applied_index <= self.machine.applied_index:
            return
        incoming = self.store.receive(info)
        while incoming.offset < len(content):
            incoming.write(content[incoming.offset :][:16_384])
        outcome: list[BaseException | None] = []
        incoming.finish(outcome.append)
        while not outcome:
            self._run_posted()
        if outcome[0] is not None:
            raise outcome[0]
        self.log.wait(self.log.restart(info.applied_index, info.applied_term))
        self.hard_state = HardState(max(self.hard_state.term, info.applied_term), "", 0)
        self.machine.install()

    def snapshot(self) -> Snapshot:
        """Create a snapshot of the newest checkpoint."""
        made: list[Snapshot] = []

        def take(snapshot: Snapshot | None, error: BaseException | None) -> None:
            assert snapshot is not None, error
            made.append(snapshot)

        self.store.snapshot(take)
        while not made:
            self._run_posted()
        return made[0]

    def contents(self) -> list[tuple[bytes, bytes]]:
        """Return all keys and values."""
        with self.machine.scanner.open_view() as view:
            return [(key, record[len(record) - len(value_of(int(key[4:]))) :]) for key, record in view.items()]


# -- child processes ---------------------------------------------------------------------------------------------------


def _run_workload(path: Path, pipe: Connection, plan: Plan) -> None:
    """Start, write and report promises, and die by SIGKILL."""

    def say(**what: object) -> None:
        pipe.send_bytes(json.dumps(what).encode())

    node = StorageNode(path, engine=plan.engine)
    # A single-node cluster treats everything in its log as committed, and acknowledges it.
    say(disk=node.directory.disk, joins=node.directory.joins, index=node.log.last_index, term=node.hard_state.term)
    node.vote(node.hard_state.term + 1)
    say(term=node.hard_state.term)
    for step in range(plan.steps):
        if step == plan.joins_at:
            node.directory.record_join()
            say(joins=True)
        if step == plan.snapshot_at:
            node.install(*load_snapshot(Path(plan.snapshot)))
            say(index=node.machine.applied_index)
        if plan.idle:
            node.run_maintenance()
        else:
            node.write(plan.batch)
            say(index=node.log.last_index)
    os.kill(os.getpid(), signal.SIGKILL)


def _check(path: Path, pipe: Connection, promises: Promises, engine: Engine) -> None:
    """Start, and report the broken promises."""
    node = StorageNode(path, engine=engine)
    wrong = []
    last = node.machine.applied_index
    if last < promises.index:
        wrong.append(f"entry {promises.index} was acknowledged, and there are {last}")
    if node.hard_state.term < promises.term:
        wrong.append(f"term {promises.term} was promised, and this is {node.hard_state.term}")
    if promises.disk and node.directory.disk != promises.disk:
        wrong.append("the directory has another number")
    if promises.joins and not node.directory.joins:
        wrong.append("that it founds no cluster is forgotten")
    if node.contents() != [(key_of(index), value_of(index)) for index in range(1, last + 1)]:
        wrong.append(f"the state is not that of entry {last}")
    if engine.postgres is not None and _tables_of(node, engine) != last:
        wrong.append(f"the tables of PostgreSQL do not have the state of entry {last}")
    pipe.send_bytes(json.dumps({"wrong": wrong}).encode())


def _tables_of(node: StorageNode, engine: Engine) -> int:
    """Checkpoint and close the node. Return the index whose state the tables hold, or -1 if they match none."""
    while not node.machine.checkpointer.completed:
        node.run_maintenance()
        node.wait_for_checkpoint()
    node.machine.close()
    node.store.close()
    meta, contents = engine.contents(cluster=ClusterSettings().name, disk=node.directory.disk)
    wanted = {key_of(index): value_of(index) for index in range(1, meta.applied_index + 1)}
    return meta.applied_index if {key: record[32:] for key, record in contents.items()} == wanted else -1


def _save(path: Path, pipe: Connection, target: Path, steps: int) -> None:
    node = StorageNode(path, "node-2")
    node.vote(100)
    for _ in range(steps):
        node.write(4)
    node.wait_for_checkpoint()
    snapshot = node.snapshot()
    target.write_bytes(json.dumps(asdict(snapshot.info)).encode() + b"\n" + snapshot.read(0, snapshot.info.nbytes))
    pipe.send_bytes(b"{}")


def load_snapshot(path: Path) -> tuple[SnapshotInfo, bytes]:
    """Load a snapshot that `save_snapshot` has written."""
    info, _, content = path.read_bytes().partition(b"\n")
    return SnapshotInfo(**json.loads(info)), content


# -- the interface for tests -------------------------------------------------------------------------------------------

_processes = multiprocessing.get_context("forkserver")
# Each child imports the main module again, so preload its dependencies.
_processes.set_forkserver_preload(["pytest", "tests.faults.component_runs", "tests.faults.node_rounds"])


@contextmanager
def _process(
    work: Callable[..., None], path: Path, *arguments: object
) -> Iterator[tuple[Iterator[dict[str, Any]], Any]]:
    """Start a child. Yield an iterator over its messages, and the process."""
    here, there = _processes.Pipe(duplex=False)
    process = _processes.Process(target=work, args=(path, there, *arguments), daemon=True)
    process.start()
    there.close()

    def said() -> Iterator[dict[str, Any]]:
        while here.poll(RUN_TIMEOUT_S):
            try:
                yield json.loads(here.recv_bytes())
            except EOFError:
                process.join(RUN_TIMEOUT_S)
                return
        raise AssertionError(f"nothing was heard from a life for {RUN_TIMEOUT_S} s")

    try:
        yield said(), process
    finally:
        process.kill()
        process.join()
        here.close()


def run_in_process(work: Callable[..., None], path: Path, *arguments: object) -> tuple[list[dict[str, Any]], int]:
    """Run `work(path, pipe, *arguments)` in a child process. Return its messages and its exit status."""
    with _process(work, path, *arguments) as (said, process):
        return list(said), process.exitcode


def run_until_killed(path: Path, plan: Plan, promises: Promises) -> bool:
    """Run the plan in a child and add its promises. Return False if it failed instead of being killed."""
    with _process(_run_workload, path, plan) as (said, process):
        for promise in said:
            promises.take(promise)
        return process.exitcode == -signal.SIGKILL


def check(path: Path, promises: Promises, engine: Engine = LMDB) -> list[str]:
    """Start the node once more, and return the broken promises."""
    said, status = run_in_process(_check, path, promises, engine)
    return said[0]["wrong"] if said else [f"it did not start (exit status {status})"]


def save_snapshot(directory: Path, steps: int = 60) -> Path:
    """Save a snapshot of another node with 4 entries per step, and return its path."""
    target = directory / "snapshot"
    said, status = run_in_process(_save, directory / "sender", target, steps)
    assert said, status
    return target
