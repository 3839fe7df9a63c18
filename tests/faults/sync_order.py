"""Checks in a system call trace that a node sends each promise only after the syncs that it relies on.

A *promise* is a vote, a vote request or an acknowledgement of entries, in a frame sent to another node. It relies on a
log record, which must be covered by a sync of its file that began after the write ended, and on the file's name, which
a sync of the directory must cover in the same way. In addition, a thread that creates, renames or removes a permanent
name in a data directory must sync that directory before it changes another name.
"""

import struct
from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import FrameReader
from fastkv.raft.messages import APPEND_REPLY, VOTE, VOTE_REPLY
from fastkv.storage.wal.format import (
    ENTRIES,
    MAGIC,
    SEGMENT_HEADER_BYTES,
    WAL_RECORD_HEADER_BYTES,
    parse_state,
    record_bytes,
)
from tests.e2e.trace import SENDS, SYNCS, WRITES, Call
from tests.reference.raft_frames import RAFT_BODY, REJECT

TRACED = ("openat", "close", "rename", "mkdir", "unlink")
"""The calls traced besides writes, syncs and sends."""
NAMES = ("rename", "mkdir", "unlink")
TEMPORARY_NAMES = (".tmp", "store.part", "store.old", "LOCK")
"""Names that nothing depends on: a start removes or recreates them."""
_RECORD = struct.Struct("<IBBHQQIIQ")


@dataclass(frozen=True, slots=True)
class Promise:
    """What a frame claims to be durable."""

    at: float
    """The time just before its last byte was sent."""
    kind: int
    term: int
    index: int


@dataclass(frozen=True, slots=True)
class Durable:
    """A log record, and the time since which both it and its file's name are durable."""

    since: float
    is_state: bool
    term: int
    vote: str
    last_index: int


@dataclass(slots=True)
class Verdict:
    """The number of promises and names checked, and the violations."""

    promises: Counter[int] = field(default_factory=Counter)
    names: int = 0
    violations: list[str] = field(default_factory=list)


class Files:
    """Maps each call to its file, taking into account that descriptors are reused."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self.path: dict[Call, Path] = {}
        opened: dict[int, Path] = {}
        # An open can begin before another thread closes the descriptor that the open then returns.
        for call in sorted(calls, key=lambda call: call.ended if call.name == "openat" else call.began):
            if call.name == "openat" and call.result >= 0:
                opened[call.result] = Path(call.texts[0].decode())
            elif call.name == "close":
                opened.pop(call.fd, None)
            elif call.fd in opened and call.name in (*WRITES, *SYNCS, *SENDS):
                self.path[call] = opened[call.fd]


def check_order(calls: Sequence[Call], data: Path, node_id: str) -> Verdict:
    """Check all calls of one process since its first start. `calls` must be sorted by start time."""
    verdict, files = Verdict(), Files(calls)
    left = deque(sorted(durable_records(calls, files), key=lambda record: record.since))
    votes: dict[int, str] = {}
    last_index = 0
    for promise in sorted(promises(calls, files), key=lambda promise: promise.at):
        while left and left[0].since <= promise.at:
            record = left.popleft()
            if record.is_state:
                votes[record.term] = record.vote
            last_index = record.last_index
        verdict.promises[promise.kind] += 1
        vote = votes.get(promise.term, "")
        if promise.kind == VOTE and vote != node_id:
            verdict.violations.append(f"asked for votes of term {promise.term} before its own was durable")
        elif promise.kind == VOTE_REPLY and not vote:
            verdict.violations.append(f"voted in term {promise.term} before that was durable")
        elif promise.kind == APPEND_REPLY and promise.index > last_index:
            verdict.violations.append(f"acknowledged entry {promise.index} while {last_index} was durable")
    verdict.names, unsynced = check_directory_syncs(calls, files, data)
    verdict.violations += unsynced
    return verdict


def durable_records(calls: Sequence[Call], files: Files) -> Iterator[Durable]:
    """Yield every record that became durable, through the first successful sync of its file after the write."""
    syncs: dict[Path, list[Call]] = defaultdict(list)
    for call in calls:
        if call.name in SYNCS and call.result == 0 and call in files.path:
            syncs[files.path[call]].append(call)

    def synced(path: Path, after: float) -> float | None:
        return next((sync.ended for sync in syncs[path] if sync.began >= after), None)

    named = {Path(call.texts[-1].decode()): call.ended for call in calls if call.name == "rename" and call.result == 0}
    for call in calls:
        if call.name not in WRITES or call not in files.path:
            continue
        path = files.path[call]
        since = [synced(path, call.ended), synced(path.parent, named[path]) if path in named else 0.0]
        if None not in since:
            for record in records(call.data):
                yield Durable(max(at for at in since if at is not None), *record)


def records(data: bytes) -> Iterator[tuple[bool, int, str, int]]:
    """Yield the records of one write as (is a state record, term, vote, the log's new last index)."""
    offset = SEGMENT_HEADER_BYTES if data.startswith(MAGIC) else 0
    while offset < len(data):
        length, kind, _, _, _, first_index, count, _, term = _RECORD.unpack_from(data, offset)
        if kind == ENTRIES:
            yield False, term, "", first_index + count - 1
        else:
            state = parse_state(data[offset + WAL_RECORD_HEADER_BYTES :][:length])
            yield True, state.hard_state.term, state.hard_state.vote, state.end_index
        offset += record_bytes(length)


def promises(calls: Sequence[Call], files: Files) -> Iterator[Promise]:
    """Yield the promises in all sent data, ignoring streams that are not fastkv frames."""
    readers: dict[int, FrameReader] = {}
    for call in calls:
        if call.name == "close":
            readers.pop(call.fd, None)
        elif call.name in SENDS and call not in files.path and call.result > 0:
            reader = readers.setdefault(call.fd, FrameReader(1 << 26))
            try:
                frames = reader.feed(call.data[: call.result])
            except ValueError:
                readers[call.fd] = FrameReader(1 << 26)     # HTTP, or an event loop's wakeup
                continue
            for opcode, _, _, _, body in frames:
                if opcode == Opcode.RAFT and len(body) == RAFT_BODY.size:
                    kind, flags, _, _, term, index, *_ = RAFT_BODY.unpack(body)
                    if kind in (VOTE, VOTE_REPLY, APPEND_REPLY) and not flags & REJECT:
                        yield Promise(call.began, kind, term, index)


def check_directory_syncs(calls: Sequence[Call], files: Files, data: Path) -> tuple[int, list[str]]:
    """Return the number of permanent name changes, and those whose thread made another before syncing the directory."""
    changes: dict[int, list[tuple[Call, Path]]] = defaultdict(list)
    seen: set[Path] = set()
    for call in calls:
        path = Path(call.texts[-1].decode()) if call.texts and call.name in (*NAMES, "openat") else None
        if path is None or call.result < 0 or data not in (path, *path.parents):
            continue
        lasting = not any(part.endswith(TEMPORARY_NAMES) for part in path.relative_to(data).parts)
        made = call.name == "openat" and "O_CREAT" in call.arguments and path not in seen
        if lasting and (call.name in NAMES or made):
            changes[call.thread].append((call, path))
        seen.add(path)
    wrong = []
    for thread, made_by_it in changes.items():
        ends = [call.began for call, _ in made_by_it[1:]] + [float("inf")]
        for (call, path), end in zip(made_by_it, ends, strict=True):
            synced = any(
                sync.thread == thread and call.ended <= sync.began and sync.ended <= end and sync.result == 0
                and files.path.get(sync) == path.parent
                for sync in calls if sync.name in SYNCS
            )  # fmt: skip
            # One sync is enough for consecutive names in the same directory.
            follows_in_place = any(
                one is call and another.name == "openat" and beside.parent == path.parent
                for (one, _), (another, beside) in pairwise(made_by_it)
            )
            # A process that was killed before the sync has not relied on the name.
            killed = all(
                later.name == "openat" and Path(later.texts[-1].decode()) == path.parent
                for later in calls if later.thread == thread and later.began >= call.ended
            )  # fmt: skip
            if not synced and not follows_in_place and not killed:
                wrong.append(f"{call.name} of {path.relative_to(data)} was not followed by a sync of its directory")
    return sum(map(len, changes.values())), wrong
