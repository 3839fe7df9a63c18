"""Simulated power loss on a real log: a write is torn at any byte, or its sectors are written out of order.

`MemoryDisk.crash` loses whole records, because that is how `Wal` recovers from a torn end. This module tests that
assumption. The real `Wal` writes the contents of a simulated disk, the in-flight bytes are torn in the file, and
recovery must find a prefix of the in-flight records. The simulation continues from that state.
"""

import random
import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

from fastkv._core.log.wal_record import RecordChain
from fastkv.errors import DamagedLog
from fastkv.model.raft_log_types import HardState
from fastkv.storage.wal.wal import Wal
from tests.sim.memory_log import LogContent, MemoryDisk, Record, Restart
from tests.sim.oracle import Violation

SECTOR_BYTES = 512
SEGMENT_BYTES = 1 << 20
"""Large enough that a simulation's log fits into one segment."""

Content = tuple[tuple[int, str], tuple[int, int], list[tuple[int, bytes]]]


def crash(disk: MemoryDisk, rng: random.Random, parent: Path) -> None:
    """Simulate a power loss. Raise ValueError or Violation if recovery finds something that was not written."""
    with TemporaryDirectory(dir=parent) as directory:
        whole, torn = Path(directory, "whole"), Path(directory, "torn")
        _tear(*_write(disk, whole, torn), rng)
        found = _recovered(torn, disk)
    for held in _possible(disk):
        if _content(held) == found:
            disk.durable = held
            disk.in_flight.clear()
            disk.incarnation += 1
            return
    raise Violation(f"a torn log is recovered as {found[:2]} and {len(found[2])} entries, which it never was")


def _open(directory: Path, *, keep_above: int = 0) -> Wal:
    return Wal(directory, cluster="simulation", node_id="node", segment_bytes=SEGMENT_BYTES, keep_above=keep_above)


def _write(disk: MemoryDisk, whole: Path, torn: Path) -> tuple[Path, int, int]:
    """Write a log and copy it. Return the copy's last segment and the range of its in-flight bytes."""
    wal, held = _open(whole), disk.durable
    if held.base_index:
        wal.restart(held.base_index, held.base_term)
    _hide_syncs(wal, wal.append(held.hard_state, held.segments))
    begin = wal._offset
    ticket, first = 0, wal._current
    for _, record in disk.in_flight:
        ticket = _append(wal, record)
    wal.wait(ticket)
    last, end = wal._current, wal._offset
    # The next segment, which a thread may be preparing just now, is not part of the log yet.
    shutil.copytree(whole, torn, ignore=shutil.ignore_patterns("prepared*"))
    wal.close()
    return torn / last.path.name, begin if last is first else 0, end       # a restart begins a segment


def _hide_syncs(wal: Wal, ticket: int) -> None:
    """Wait for `ticket`, and make all later records claim that it is the last durable one."""
    wal.wait(ticket)

    def submit(*arguments):
        *data, number, entry_count = arguments
        wal._writer.submit(*data, ticket + number, entry_count)

    writer = SimpleNamespace(durable_ticket=0, submit=submit)
    wal._records = RecordChain(writer, wal._salt, wal._records.chain, wal.durable_position)
    wal._write_record = wal._records.write


def _append(wal: Wal, record: Record) -> int:
    if isinstance(record, HardState):
        return wal.append(record, [])
    if isinstance(record, Restart):
        return wal.restart(record.index, record.term)
    return wal.append(None, [record])


def _tear(path: Path, begin: int, end: int, rng: random.Random) -> None:
    """Keep a prefix of the in-flight bytes, or a random subset of their sectors."""
    data = bytearray(path.read_bytes())
    if rng.random() < 0.6:
        cut = rng.randint(begin, end)
        data[cut:end] = bytes(end - cut)
    else:
        for sector in range(begin - begin % SECTOR_BYTES, end, SECTOR_BYTES):
            if rng.random() < 0.5:
                first, last = max(sector, begin), min(sector + SECTOR_BYTES, end)
                data[first:last] = bytes(last - first)
    path.write_bytes(data)


def _recovered(directory: Path, disk: MemoryDisk) -> Content:
    bases = [disk.durable.base_index, *(record.index for _, record in disk.in_flight if isinstance(record, Restart))]
    try:
        wal = _open(directory, keep_above=bases[0])
    except DamagedLog:
        wal = _open(directory, keep_above=bases[-1])
    found = wal.recovered
    held = LogContent()
    held.hard_state, held.segments = found.hard_state, found.segments
    held.base_index, held.base_term = found.base_index, found.base_term
    content = _content(held)
    wal.close()
    return content


def _possible(disk: MemoryDisk) -> Iterator[LogContent]:
    """Yield the valid outcomes: the durable state, followed by each longer prefix of the in-flight records."""
    held = disk.durable
    yield held
    for _, record in disk.in_flight:
        held = held.copy()
        held.write(record)
        yield held


def _content(held: LogContent) -> Content:
    state = held.hard_state
    entries = [(run.term, bytes([entry.kind]) + entry.body) for run in held.segments for entry in run.batch.entries()]
    return (state.term, state.vote), (held.base_index, held.base_term), entries
