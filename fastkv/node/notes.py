"""What the leader notes in the log about the members: their disks, where they are, and what all of them speak."""

from __future__ import annotations

from fastkv.node.address_updates import Moves
from fastkv.node.admin import Admin
from fastkv.node.members import Members
from fastkv.node.versions import Versions


class Notes:
    """Notes one thing after the other, each once the one before is committed."""

    def __init__(self, members: Members, moves: Moves, versions: Versions, admin: Admin) -> None:
        self._members = members
        self._moves = moves
        self._versions = versions
        self._admin = admin

    def go_on(self, now: int) -> None:
        """Note what is due. Called every few ticks, and once something was committed: a new cluster waits."""
        self._members.note_disks()
        if not self._admin.considers:       # a change that is about to be proposed would be refused behind this one
            self._moves.note(now)
            self._versions.raise_where_due(now)
