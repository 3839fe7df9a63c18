"""Saves the changes of users that a promotion has lost, with the history by which shards merge theirs (docs/adr/0176).

A superseded node sends its document to the leader of the promoted site, which merges it into its own.
"""

import asyncio
import logging
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.errors import FastKVError
from fastkv.kv.auth_history import begin_history, deployment_of
from fastkv.node import NodeState
from fastkv.node.cluster.admin import AdminCallback
from fastkv.node.cluster.sites import Sites
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import POLL_S
from fastkv.service.shards.users import APPLY_TIMEOUT_S, SharedUsers
from fastkv.wire.peer_requests import MergeUsers, PeerReply
from fastkv.wire.shards import STANDBY

log = logging.getLogger(__name__)


class SiteUsers:
    """Both ends of that request. In a cluster without sites, it runs nothing."""

    def __init__(
        self, node: NodeState, sites: Sites, guard: AuthGuard, local: LocalShard, users: SharedUsers,
        peers: PeerRequests, wake: Callable[[], object],
    ) -> None:  # fmt: skip
        self._node, self._sites, self._guard = node, sites, guard
        self._local, self._users, self._peers, self._wake = local, users, peers, wake
        self._merged = b""
        """The last document of this node that a leader has merged."""
        self._task: asyncio.Task[None] | None = None
        peers.handlers[MergeUsers] = self._merge
        peers.link_listeners.append(self._start)

    @property
    def _may_have_sites(self) -> bool:
        membership = self._node.status().membership
        return membership.has_sites or not membership

    def _start(self, peer: str) -> None:
        if self._may_have_sites and (self._task is None or self._task.done()):
            self._task = self._peers.spawn(self._run())

    def stop(self) -> None:
        """Stop the background work."""
        self._peers.link_listeners.remove(self._start)
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        while self._may_have_sites:
            if problem := await self._send():
                log.debug("retrying to merge the users and roles into the promoted site's: %s", problem)
            await asyncio.sleep(POLL_S)

    async def before_rejoin(self, rejoin: Callable[[], None], deliver: AdminCallback) -> None:
        """Call `rejoin`, which discards this node's document, once that is merged. Otherwise deliver a refusal."""
        if problem := await self._send():
            text = f"the promoted site has not merged this node's users and roles, so it keeps its data: {problem}"
            deliver(Status.CHANGE_REFUSED, {"error": text})
            self._wake()
        else:
            rejoin()

    async def _send(self) -> str:
        """Have the leader merge this node's document, if that may have lost changes. Return why that has failed."""
        node, document = self._node, self._guard.document
        leader = node.leader
        if not (self._sites.is_superseded and leader and node.capabilities.site_copies):
            return ""
        if document == self._merged or not deployment_of(document):
            return ""
        if not self._peers.capabilities_of(leader).site_copies:
            return f"the leader {leader} is unreachable, or must be upgraded"
        if (reply := await self._peers.ask(leader, MergeUsers(document), APPLY_TIMEOUT_S)) is None:
            return f"timed out waiting for the leader {leader}"
        if reply.status != Status.OK:
            return reply.body.decode(errors="replace")
        self._merged = document
        return ""

    async def _merge(self, peer: str, request: MergeUsers) -> PeerReply:
        local = self._local
        if not local.leads:
            return PeerReply(Status.NO_LEADER, b"the leader has changed")
        if not self._node.capabilities.site_copies:
            return PeerReply(Status.UNSUPPORTED, b"upgrade all nodes of the promoted site first")
        if local.role == STANDBY:       # it gets the users of its source, which merges them itself
            return PeerReply()
        before = self._guard.document
        try:
            theirs = deployment_of(request.document)
            ours = local.slots.record.deployment if local.slots is not None else deployment_of(before) or theirs
            if ours != theirs:
                log.error("cannot merge the users of %s, which missed a `shard init`: repeat their last changes", peer)
                return PeerReply()
            if local.slots is None:     # any document with a history would replace one without
                await self._users.install(ours, begin_history(before, ours), prefer_theirs=False)
            await self._users.install(ours, request.document, prefer_theirs=False)
        except (FastKVError, ValueError) as error:
            return PeerReply(Status.CHANGE_REFUSED, str(error).encode())
        if self._guard.document != before:
            log.info("merged the users and roles of the superseded node %s", peer)
        return PeerReply()
