"""Detects that this node's disk was reverted to an older state, although the leader has changed (docs/adr/0178).

A committed entry that is durable on a disk stays there until it is compacted, or until a new timeline begins. Each
status names the last such entry of every member, as far as the sender knows. So a node that has lost entries learns of
it from the first peer that it meets, even if that peer has restarted meanwhile.
"""

from collections.abc import Mapping

from fastkv.model.sites import timeline_of
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.raft import DiskReverted, Raft


class RevertDetector:
    """Keeps the term and index of the last committed entry that is known to have been on each disk, by disk ID."""

    def __init__(self, raft: Raft, installer: SnapshotInstaller, disk: int) -> None:
        self._raft = raft
        self._installer = installer
        """While it restarts the log on disk, Raft's log cannot be read."""
        self._disk = disk
        self._stored: dict[int, tuple[int, int]] = {}

    def report(self) -> list[tuple[int, int, int]]:
        """Return the disk ID, term and index for each member."""
        raft = self._raft
        index = min(raft.commit_index, raft.log.durable_index)
        # A superseded node may treat entries as committed that are not.
        if not raft.is_superseded and not self._installer.restarting and (term := raft.log.term(index)):
            self._stored[self._disk] = (term, index)
        disks = {self._disk, *(member.disk for member in raft.membership.members)}
        self._stored = {disk: entry for disk, entry in self._stored.items() if disk in disks}
        return [(disk, term, index) for disk, (term, index) in self._stored.items()]

    def handle_report(self, peer: str, stored: Mapping[int, tuple[int, int]]) -> None:
        """Keep the newer entries of a peer's report. Raise DiskReverted if this node has lost the one for its disk."""
        raft = self._raft
        term, index = stored.get(self._disk, (0, 0))
        is_expected = index > raft.log.base_index and timeline_of(term) >= timeline_of(raft.term)
        if is_expected and not self._installer.restarting and not raft.log.matches(index, term):
            raise DiskReverted(f"{peer} knows that it had entry {index} of term {term}")
        for disk, entry in stored.items():
            if disk in self._stored or any(member.disk == disk for member in raft.membership.members):
                self._stored[disk] = max(entry, self._stored.get(disk, entry))
