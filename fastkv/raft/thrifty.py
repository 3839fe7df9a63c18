"""Thrifty replication: followers that the last quorum did not need are deferred until the next tick.

In a cluster of three, the leader and the faster follower commit. Sending each batch to the third member too costs two
messages, several wake-ups and an fsync that no client waits for. So a follower that a commit did not need receives the
following entries in one batch at the next tick, and a follower that a read round did not need is left out of the
following rounds. After the tick, all followers race again. At one request per tick or fewer, nothing is deferred.

A race and the batch before it cost two syncs, so a tick saves nothing below several commits per tick. If the CPUs are
contended, entries are therefore deferred until the next heartbeat, unless commits stall or a follower serves reads.

Safety is unaffected: to Raft, this is a network that delays some messages. If another member stalls, requests wait for
up to a tick, or two under contention.
"""

from __future__ import annotations

from fastkv.raft.progress import REPLICATE, Progress


class DeferredFollowers:
    """The followers for which the leader currently defers log `entries` and read `rounds`."""

    __slots__ = ("_commit_index", "_last_index", "entries", "readers_until", "rounds")

    def __init__(self) -> None:
        self.entries: set[str] = set()
        self.rounds: set[str] = set()
        self.readers_until: dict[str, int] = {}
        """The tick until which a follower counts as serving reads or watches, which need prompt entries."""
        self._commit_index = self._last_index = 0

    def may_extend(self, ticks: int, commit_index: int, last_index: int) -> bool:
        """Return whether entries may be deferred for another tick. Call this once per tick."""
        has_stalled = commit_index == self._commit_index < self._last_index
        self._commit_index, self._last_index = commit_index, last_index
        return not has_stalled and not any(self.readers_until.get(peer, 0) > ticks for peer in self.entries)

    def withholds_entries(self, last_index: int, followers: dict[str, Progress]) -> bool:
        """Return whether a deferred follower has not been sent the whole log."""
        return any(progress.next <= last_index and peer in self.entries for peer, progress in followers.items())

    def committed(self, index: int, followers: dict[str, Progress]) -> None:
        """Defer the followers that were sent the committed entry but have not acknowledged it.

        Followers that were not sent the entry are catching up, and must not be delayed.
        """
        for peer, progress in followers.items():
            if progress.match < index < progress.next and progress.state == REPLICATE:
                self.entries.add(peer)

    def confirmed(self, round_number: int, peers: tuple[str, ...], acked_rounds: dict[str, int]) -> None:
        """Defer the followers that have not acknowledged a confirmed round."""
        for peer in peers:
            if acked_rounds.get(peer, 0) < round_number:
                self.rounds.add(peer)
