"""Takes and receives snapshots of a store."""

from fastkv.kv.store import Snapshot, SnapshotInfo
from tests.storage.stores import OpenStore


def numbered(count: int, version: int = 0) -> dict[bytes, bytes | None]:
    return {b"key %06d" % number: b"%d of %d" % (version, number) * 9 for number in range(count)}


def snapshot_of(opened: OpenStore) -> Snapshot:
    answers: list[tuple[Snapshot | None, BaseException | None]] = []
    opened.store.snapshot(lambda snapshot, error: answers.append((snapshot, error)))
    if not answers:
        opened.run_one()
    ((snapshot, error),) = answers
    assert error is None
    assert snapshot is not None
    return snapshot


def whole(snapshot: Snapshot) -> bytes:
    return snapshot.read(0, snapshot.info.nbytes + 1)


def finish(opened: OpenStore, info: SnapshotInfo, content: bytes) -> BaseException | None:
    """Take a snapshot in, in pieces; how it ended."""
    incoming = opened.store.receive(info)
    while incoming.offset < len(content):
        incoming.write(content[incoming.offset : incoming.offset + 10_000])
    outcome: list[BaseException | None] = []
    incoming.finish(outcome.append)
    opened.run_one()
    return outcome[0]
