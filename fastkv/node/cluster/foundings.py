"""Keeps the logs of clusters with the same name apart, and decides which one stops (docs/adr/0169 and 0170).

Raft matches entries by index and term, which two clusters have in common. So a node introduces its log whenever it
dials, and the peer refuses the link unless both logs are of one founding. The peer then has both sides' facts, and
decides for both.
"""

import logging
import zlib
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.model.founding import Founding
from fastkv.model.sites import timeline_of
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import Membership, Raft, quorum
from fastkv.wire.introduction import MAX_DISKS, SAME_NAME, Introduction, Listing

log = logging.getLogger(__name__)

REPORT_MS = 600_000
"""How long a node reports that it has met another cluster, whose nodes may have stopped immediately."""
_NO_FOUNDING = Founding(0)


def is_same_founding(own: Introduction, peer: Introduction, known_disks: set[int]) -> bool:
    """Return whether two logs may be joined. `known_disks` are those of the present and the removed members."""
    if not (own.has_log and peer.has_log) or (own.founding and own.founding == peer.founding):
        return True
    if own.founding and peer.founding and own.is_established and peer.is_established:
        return False
    if not (own.disks and peer.disks):      # a restore before its first leader, which its fingerprint identifies
        return not (own.bootstrapped_ms or peer.bootstrapped_ms)
    # A log is from before the cluster's identity, or has one that may be rolled back. Any two leaders of a cluster
    # were elected by majorities with a member in common.
    return not known_disks.isdisjoint(peer.disks)


def must_stop(one: Introduction, other: Introduction) -> bool:
    """Return whether the cluster of `one` stops for that of `other`. It is never true in both directions."""
    return _has_displaced(one, other) or (_awaits_joining(one, other) and not _has_displaced(other, one))


def _has_displaced(one: Introduction, other: Introduction) -> bool:
    """Return whether `one` was bootstrapped in the place of `other`, which existed."""
    if not (one.is_established and other.is_established and one.bootstrapped_ms > other.bootstrapped_ms):
        return False
    return one.listing == Listing.ABSENT or (other.listing != Listing.NONE and other.is_viable)


def _awaits_joining(one: Introduction, other: Introduction) -> bool:
    """Return whether `one` runs alone, although an operator has added it to `other`."""
    is_added = other.is_established and other.is_viable and other.listing == Listing.ADDED
    return is_added and one.is_alone and not other.is_alone


class Foundings:
    """One node's knowledge of which cluster its peers belong to.

    `applied` returns the committed membership. `on_stop` receives the reason if this node's cluster must stop.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        gossip: Gossip,
        applied: Callable[[], Membership],
        on_stop: Callable[[str], None],
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._applied = applied
        self._on_stop = on_stop
        self._accepted: dict[str, Introduction] = {}
        """The introductions of the peers that were not refused, the latest last."""
        self._encounters: dict[str, tuple[int, str]] = {}
        """The tick of the last contact with each node of another cluster, and a description."""
        self.has_met_log = False
        """Whether a peer has shown this node, while it was empty, that the cluster exists. It must not campaign."""
        self.overruled_removals: set[int] = set()
        """The disk IDs that this node's side has removed while their site was being promoted."""

    def introduce(self, node_id: str) -> Introduction:
        """Describe this node's log to a peer."""
        raft, membership, applied = self._raft, self._raft.membership, self._applied()
        if not raft.log.last_index or (raft.restoring and membership.is_initial):      # its store was lost
            return Introduction(term=raft.term)
        founding, member = membership.founding or _NO_FOUNDING, membership.get(node_id)
        if member is None or member.disk:
            listing = Listing.NONE if member is None else Listing.CONNECTED
        else:
            listing = Listing.ABSENT if node_id in founding.absent else Listing.ADDED
        disks = [self._parameters.disk, member.disk if member else 0, *(each.disk for each in membership.members)]
        return Introduction(
            founding=founding.id,
            bootstrapped_ms=founding.bootstrapped_ms,
            term=raft.term,
            log_term=raft.log.last_term,
            listed_as=0 if member is None else _checksum(node_id, member.raft),
            listing=listing,
            has_log=True,
            is_established=not applied.is_initial and (applied.founding or _NO_FOUNDING).id == founding.id,
            is_viable=self._is_viable(),
            is_alone=not raft.peers,
            disks=() if membership.is_initial else tuple(dict.fromkeys(filter(None, disks)))[:MAX_DISKS],
        )

    def _is_viable(self) -> bool:
        raft = self._raft
        voters = raft.membership.voters_in(raft.membership.site_of(raft.node_id))
        reached = [each for each in voters if each == raft.node_id or self._gossip.status_of(each, raft.ticks)]
        return bool(raft.leader) or len(reached) >= quorum.size(voters)

    def meet(self, node_id: str, disk: int, address: str, peer: Introduction | None) -> tuple[int, str]:
        """Decide whether an authenticated peer is of this cluster. Return a `Status` and a message for its operator.

        REMOVED stops the peer for good. A peer before protocol version 12 has no introduction.
        """
        is_removed = disk in self._applied().removed
        if is_removed and self._applied().is_initial:
            # A restore counts its source's members as removed. One restored node must not stop a running cluster.
            return self._refuse(node_id, f"{self._raft.node_id} was restored from a backup of {node_id}'s cluster")
        if peer is None:
            self._accepted.pop(node_id, None)
            return Status.OK, ""
        own = _as_found(self.introduce(node_id), node_id, address)
        peer = _as_found(peer, self._raft.node_id, self._parameters.raft_address)
        is_same = is_same_founding(own, peer, self._known_disks())
        if not is_same and must_stop(own, peer) and (not is_removed or peer.listing == Listing.ADDED):
            text = _describe_stop(self._raft.node_id, node_id)
            self._on_stop(text)
            return Status.WRONG_CLUSTER, text
        if is_removed:
            return self._meet_removed(node_id, disk, peer, is_same=is_same)
        if not is_same and must_stop(peer, own):
            text = _describe_stop(node_id, self._raft.node_id)
            self.report(node_id, text)
            return Status.REMOVED, text
        if not is_same and not peer.disks:
            return self._refuse(node_id, f"{node_id} was restored, but {self._raft.node_id} was not restored")
        if not is_same:
            return self._refuse(node_id, f"{node_id} at {address} and {self._raft.node_id} have different logs")
        self._accept(node_id, peer)
        return Status.OK, ""

    def refused_disk(self, node_id: str) -> None:
        """Handle a peer that knows this node with another disk, and whose release reads no introduction."""
        own = self.introduce(node_id)
        if own.is_established and own.listing == Listing.ABSENT and node_id not in self._accepted:
            self._on_stop(_describe_stop(self._raft.node_id, node_id))

    def _meet_removed(self, node_id: str, disk: int, peer: Introduction, *, is_same: bool) -> tuple[int, str]:
        timeline = timeline_of(self._raft.log.last_term)
        if is_same and timeline_of(peer.term) > timeline and self._parameters.disk in peer.disks:
            self.overruled_removals.add(disk)       # its term supersedes this node, and with that the removal
            return Status.OK, ""
        self.overruled_removals.discard(disk)
        if timeline_of(peer.log_term) != timeline or not is_same:     # otherwise it had no majority of its own
            self.report(node_id, f"the removed member {node_id} has returned, and may have served clients. It stops")
        return Status.REMOVED, f"{node_id} was removed from the cluster; it cannot rejoin with this data directory"

    def _refuse(self, node_id: str, cause: str) -> tuple[int, str]:
        text = f"{SAME_NAME}: {cause}. They refuse each other; stop the one that is not meant to run"
        self.report(node_id, text)
        return Status.WRONG_CLUSTER, text

    def _accept(self, node_id: str, peer: Introduction) -> None:
        self._encounters.pop(node_id, None)
        self._accepted.pop(node_id, None)
        self._accepted[node_id] = peer
        if peer.is_established and not self._raft.log.last_index:
            self.note_log()

    def note_log(self) -> None:
        """Let this empty node vote, but not campaign. Otherwise the cluster could start again without its data."""
        self.has_met_log = True
        self._raft.awaits_members = bool(self._raft.membership)

    def _known_disks(self) -> set[int]:
        membership = self._raft.membership
        return {self._parameters.disk, *membership.removed, *(member.disk for member in membership.members)}

    def foreign_ids(self) -> set[str]:
        """Return the accepted peers that have turned out to be of another cluster.

        An empty node accepts any peer, but must take entries from only one founding: the one that it met last.
        """
        own, known_disks = self.introduce(""), self._known_disks()
        established = [peer for peer in self._accepted.values() if peer.is_established]
        if not own.has_log and established:
            own, known_disks = established[-1], set(established[-1].disks)
        return {node_id for node_id, peer in self._accepted.items() if not is_same_founding(own, peer, known_disks)}

    # -- reports -------------------------------------------------------------------------------------------------------

    def report(self, node_id: str, text: str) -> None:
        """Record a contact with a node of another cluster."""
        self._encounters = self._recent_encounters()
        if node_id not in self._encounters:
            log.error("%s", text)
        self._encounters[node_id] = self._raft.ticks, text

    def _recent_encounters(self) -> dict[str, tuple[int, str]]:
        since = self._raft.ticks - REPORT_MS / self._parameters.tick_ms
        return {node_id: each for node_id, each in self._encounters.items() if each[0] >= since}

    @property
    def encounters(self) -> list[str]:
        """A message for the operator about each node of another cluster that this one has met recently."""
        return [text for _, text in self._recent_encounters().values()]

    @property
    def bootstrap_problem(self) -> str:
        """Why this node does not bootstrap the cluster in its configuration, if it must be added instead."""
        peers = {node_id: peer for node_id, peer in self._accepted.items() if peer.is_established}
        is_listed = any(peer.listing != Listing.NONE for peer in peers.values())
        if self._raft.log.last_index or not self._raft.membership or is_listed or not peers:
            return ""
        return (
            f"the cluster already exists on {', '.join(sorted(peers))} without this node, which does not bootstrap "
            "another: add it with `fastkv member add`"
        )


def _checksum(node_id: str, address: str) -> int:
    return zlib.crc32(f"{node_id} {address}".encode())


def _as_found(introduction: Introduction, node_id: str, address: str) -> Introduction:
    """Drop the listing unless it means this very node. Unrelated clusters have the same IDs, and reuse IP addresses."""
    is_meant = introduction.listed_as == _checksum(node_id, address)
    return introduction if is_meant else introduction._replace(listing=Listing.NONE)


def _describe_stop(stopping: str, other: str) -> str:
    return (
        f"{SAME_NAME}: {stopping} has started a cluster of its own instead of joining that of {other}. "
        f"The cluster of {stopping} stops, and its log says how to save its data"
    )
