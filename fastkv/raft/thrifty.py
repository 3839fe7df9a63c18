"""Spare followers: those without which the last majority was complete. They are left in peace until the next tick.

Of three members, the leader and the faster follower commit. If the third one is sent each batch all the same, it costs
two messages, some wake-ups and a sync that nobody waits for. So a follower that was not needed for a commit gets the
following entries together, at the next tick, and one that was not needed for a round of reads is left out of the
following rounds. Then all race again. So with one request in a tick or fewer, everybody is sent everything at once.

Safety does not depend on this: to Raft, it is a network that delays some messages for up to a tick. That is also what
it costs if one of the others stalls.
"""

from __future__ import annotations

from collections.abc import Mapping

from fastkv.raft.progress import REPLICATE, Progress


class DeferredFollowers:
    """The followers that one leader does without, for `entries` and for `rounds`."""

    __slots__ = ("entries", "rounds")

    def __init__(self) -> None:
        self.entries: set[str] = set()
        self.rounds: set[str] = set()

    def committed(self, index: int, followers: Mapping[str, Progress]) -> None:
        """An entry was committed. Followers that were not even sent it are catching up, and must not be held up."""
        for peer, progress in followers.items():
            if progress.match < index < progress.next and progress.state == REPLICATE:
                self.entries.add(peer)

    def confirmed(self, round_number: int, peers: tuple[str, ...], acked_rounds: Mapping[str, int]) -> None:
        """A round was confirmed; `acked_rounds` has the newest round that each member has answered."""
        for peer in peers:
            if acked_rounds.get(peer, 0) < round_number:
                self.rounds.add(peer)
