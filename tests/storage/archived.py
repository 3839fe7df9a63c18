"""A log with an archive."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fastkv.chaos.local.polling import eventually
from fastkv.model.raft_log_types import HardState
from fastkv.storage.backup.archive import LogArchive
from fastkv.storage.backup.archive_read import find_runs
from fastkv.storage.wal.wal import Wal
from tests.storage.logs import CLUSTER, NODE, fill, opened, write

DISK = 77


class Kept:
    """A log and its archive, as a node joins them."""

    def __init__(self, wal: Wal, archive: LogArchive) -> None:
        self.wal = wal
        self.archive = archive
        self.commit = 0

    def fill(self, count: int) -> None:
        fill(self.wal, count, first=self.wal.last_index + 1)
        self.commit = self.wal.last_index
        write(self.wal, hard_state=HardState(1, "", self.commit))

    def offer(self) -> None:
        self.archive.offer(self.wal.durable_position, self.commit)

    def until_closed_ones_are_there(self) -> None:
        self.offer()
        last = self.wal.durable_position >> 32
        eventually(lambda: self.archive.next_segment == last, what=f"segment {last - 1} in the archive")


@contextmanager
def archived(
    log: Path, root: Path, *, disk: int = DISK, interval_s: float = 0.01, keep_above: int = 0
) -> Iterator[Kept]:
    with opened(log, keep_above=keep_above, first_retained_segment=lambda: archive.next_segment) as wal:
        archive = LogArchive(root, cluster=CLUSTER, node_id=NODE, disk=disk, interval_s=interval_s)
        archive.begin(log, wal.first_segment)
        kept = Kept(wal, archive)
        try:
            yield kept
        finally:
            kept.offer()
            archive.close()


def the_run(root: Path) -> Path:
    (found,) = find_runs(root)
    return found
