"""Finds the sites whose promotion would lose a change. No write waits for another site, but some changes must.

A promotion continues the most advanced log among a majority of a site's members. So it keeps an entry that a majority
of them has on disk. Each member is asked directly, so the answer also shows that the site is running.
"""

import asyncio
import time

from fastkv._core.codes import Status
from fastkv.model.sites import timeline_of
from fastkv.node import NodeState
from fastkv.node.cluster.sites import Sites
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.wire.peer_requests import HasEntry, PeerReply

POLL_S = 0.01
LINK_WAIT_S = 1.0
"""How long to wait for a member that has no link, or does not answer pings."""


class SiteCopies:
    """Asks the members of the sites that are not active, and answers them."""

    def __init__(self, node: NodeState, sites: Sites, peers: PeerRequests) -> None:
        self._node, self._sites, self._peers = node, sites, peers
        peers.handlers[HasEntry] = self._answer

    @property
    def sites(self) -> list[str]:
        """The sites that could be promoted; none until the cluster's protocol version allows asking them."""
        if not self._sites.remote_peers or not self._node.capabilities.site_copies:
            return []
        membership = self._node.status().membership
        return [site for site in membership.sites if site != membership.active_site]

    async def lacking(self, timeout_s: float) -> list[str]:
        """Wait until each site has all that this node has applied, and return the names of those that do not."""
        status, sites = self._node.status(), self.sites
        if status.is_superseded:        # its entries are not those of its term's timeline
            return sites
        entry = HasEntry(status.applied_index, timeline_of(status.term))
        results = await asyncio.gather(*(self._wait_for_site(site, entry, timeout_s) for site in sites))
        return [site for site, has_entry in zip(sites, results, strict=True) if not has_entry]

    async def _wait_for_site(self, site: str, entry: HasEntry, timeout_s: float) -> bool:
        members = self._node.status().membership.voters_in(site)
        waits = [asyncio.create_task(self._wait_for_member(member, entry, timeout_s)) for member in members]
        confirmed = 0
        try:
            for answer in asyncio.as_completed(waits):
                confirmed += await answer
                if 2 * confirmed > len(members):
                    return True
        finally:
            for wait in waits:
                wait.cancel()
        return False

    async def _wait_for_member(self, member: str, entry: HasEntry, timeout_s: float) -> bool:
        peers, began_at = self._peers, time.monotonic()
        is_this_node = member == self._node.status().node_id
        while (waited_s := time.monotonic() - began_at) < timeout_s:
            if is_this_node:
                if self._has(entry):
                    return True
            elif peers.capabilities_of(member).site_copies and peers.is_responsive(member):
                if await peers.ask(member, entry, timeout_s - waited_s) == PeerReply():
                    return True
            elif waited_s >= LINK_WAIT_S:
                break
            await asyncio.sleep(POLL_S)
        return False

    def _has(self, entry: HasEntry) -> bool:
        """Return whether a committed entry is durable here. Within a timeline, its index identifies it."""
        status = self._node.status()
        is_same_timeline = timeline_of(status.term) == entry.timeline and not status.is_superseded
        return is_same_timeline and min(status.commit_index, status.durable_index) >= entry.entry_index

    async def _answer(self, peer: str, entry: HasEntry) -> PeerReply:
        return PeerReply(Status.OK if self._has(entry) else Status.KEY_NOT_FOUND)
