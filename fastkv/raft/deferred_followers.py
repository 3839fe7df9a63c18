"""Deferred followers: those that the last quorum did not need get their entries at the next tick.

In a cluster of three, the leader and the faster follower commit. Sending each batch to the third member too costs two
messages, several wake-ups and an fsync that no client waits for. So a follower that a commit did not need receives the
following entries in one batch at the next tick, and a follower that a read round did not need is left out of the
following rounds. After the tick, all followers race again. A deferred follower may still win with what it was sent
earlier. That ends its deferral, or too few followers would be left for a quorum.

A race and the batch before it cost two syncs, so a tick saves nothing below several commits per tick. If commits are
that sparse, or the CPUs are contended, entries are therefore deferred until the next heartbeat, unless commits stall or
a follower serves reads. The followers then race only once per election timeout.

Safety is unaffected: to Raft, this is a network that delays some messages. If another member stalls, requests wait for
up to two ticks.
"""

from fastkv.raft.progress import REPLICATE, Progress


class DeferredFollowers:
    """The followers for which the leader currently defers log `entries` and read `rounds`."""

    __slots__ = ("_commit_index", "_commits", "_last_index", "entries", "readers_until", "rounds")

    def __init__(self) -> None:
        self.entries: set[str] = set()
        self.rounds: set[str] = set()
        self.readers_until: dict[str, int] = {}
        """The tick until which a follower counts as serving reads or watches, which need prompt entries."""
        # As of the last tick, and since then.
        self._commit_index = self._last_index = self._commits = 0

    def may_extend(self, ticks: int, commit_index: int, last_index: int, is_contended: bool) -> bool:
        """Return whether entries may be deferred for another tick. Call this once per tick."""
        has_stalled = commit_index == self._commit_index < self._last_index
        saves_work = is_contended or self._commits <= 1
        self._commit_index, self._last_index, self._commits = commit_index, last_index, 0
        return saves_work and not has_stalled and not self._has_readers(ticks)

    def skippable_ticks(self, ticks: int, commit_index: int, last_index: int, limit: int) -> int:
        """Return after how many ticks `may_extend` can first be false, but at most `limit`."""
        if self._commits > 1 or commit_index < self._last_index or self._has_readers(ticks):
            return 1
        return limit if commit_index == last_index else min(limit, 2)

    def _has_readers(self, ticks: int) -> bool:
        return any(self.readers_until.get(peer, 0) > ticks for peer in self.entries)

    def withholds_entries(self, last_index: int, followers: dict[str, Progress]) -> bool:
        """Return whether a deferred follower has not been sent the whole log."""
        return any(progress.next <= last_index and peer in self.entries for peer, progress in followers.items())

    def committed(self, index: int, followers: dict[str, Progress]) -> bool:
        """Defer the followers that were sent the committed entry but lack it. Return whether a deferral has ended.

        Followers that were not sent the entry are catching up, and must not be delayed.
        """
        self._commits += 1
        has_resumed = False
        for peer, progress in followers.items():
            if progress.match < index:
                if index < progress.next and progress.state == REPLICATE:
                    self.entries.add(peer)
            elif peer in self.entries:
                self.entries.remove(peer)
                has_resumed = True
        return has_resumed

    def confirmed(self, round_number: int, peers: tuple[str, ...], acked_rounds: dict[str, int]) -> tuple[str, ...]:
        """Defer the followers that have not acknowledged a confirmed round. Return those whose deferral has ended."""
        resumed: tuple[str, ...] = ()
        for peer in peers:
            if acked_rounds.get(peer, 0) < round_number:
                self.rounds.add(peer)
            elif peer in self.rounds:
                self.rounds.remove(peer)
                resumed += (peer,)
        return resumed
