"""Copies old history from other nodes: at a start, after a snapshot, and after a corrupt segment was dropped.

The node fetches the segment with its oldest revision, and then the one before that, so its history is contiguous at
every moment, and a restart simply continues. It serves requests meanwhile; only readers of the missing changes wait.

Another site is asked last, and only while this node keeps up with the log, which needs the line more urgently. If
several nodes of a site lack a segment, the first by name fetches it, and the others wait to copy it from that node.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.state.apply import Table
from fastkv.kv.change_history import ChangeHistory
from fastkv.node import NodeState
from fastkv.node.cluster.sites import Sites
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.storage.history_files import HistoryFiles, SegmentPart
from fastkv.wire.peer_requests import PeerReply, ReadHistory, decode_history_part, encode_history_part

log = logging.getLogger(__name__)

PART_BYTES = 1 << 20
RETRY_S = 0.1
PATIENCE_S = 10.0
"""How long to wait for a peer that has not replied or not yet applied the revision."""
MAX_COUNTED_S = 2.0
"""One attempt uses up no more of the patience than this, because this node may have been paused."""
REMOTE_TIMEOUT_S = 60.0
"""How long a part may take from another site. Requesting it again would only add to the line's load."""
MAX_LAG_MS = 1000
"""A node that lags by more requests nothing from another site."""


class _NotNow(Exception):
    """The peer may have the segment later."""


class _Postponed(Exception):
    """The segment must not cross the line between the sites now. Waiting for that uses up no patience."""


class HistoryTransfer:
    """Fetches the history that `files` lack, and serves theirs. Without files, it only tells peers so."""

    def __init__(
        self, node: NodeState, sites: Sites, table: Table, history: ChangeHistory, files: HistoryFiles | None,
        peers: PeerRequests,
    ) -> None:  # fmt: skip
        self._node, self._sites, self._table = node, sites, table
        self._history, self._files, self._peers = history, files, peers
        self._task: asyncio.Task[None] | None = None
        self._source = ""
        """The peer that has last sent history. It may be the only one that has the rest."""
        peers.handlers[ReadHistory] = self._serve

    def start(self) -> None:
        """Fetch whatever older history the peers have."""
        self.stop()
        if self._files is not None and self._wants_more(self._files):
            self._history.is_filling = True
            self._task = self._peers.spawn(self._fill(self._files))

    def stop(self) -> None:
        """Stop fetching. Readers of the missing changes then fail."""
        if self._task is not None:
            self._task.cancel()
        self._task, self._history.is_filling = None, False
        self._history.wake()

    def _count_peers(self) -> int:
        status = self._node.status()        # a new member's snapshot may not list the member itself
        return sum(member.node_id != status.node_id for member in status.membership.members)

    def _wants_more(self, files: HistoryFiles) -> bool:
        return files.oldest >= max(1, self._table.compact_revision)

    async def _fill(self, files: HistoryFiles) -> None:
        loop, began_with = asyncio.get_running_loop(), files.oldest
        waited_s = 0.0
        self._source = ""
        try:
            # Not in `start`: a new member learns its peers only at the end of the snapshot's installation.
            while self._wants_more(files) and self._count_peers() > 0 and waited_s < PATIENCE_S:
                began_s = loop.time()
                try:
                    if not await self._fetch_from_any(files):
                        break
                except _Postponed:
                    await asyncio.sleep(RETRY_S)
                except _NotNow:
                    await asyncio.sleep(RETRY_S)
                    waited_s += min(loop.time() - began_s, MAX_COUNTED_S)
                    if not self._node.leader:       # the nodes that have the changes may be unreachable
                        waited_s = 0.0
                else:
                    waited_s = 0.0
                    self._history.wake()
        finally:
            if self._task is asyncio.current_task():
                self._task = None
                self.stop()
        if files.oldest < began_with:
            log.info("copied the history of revisions %d to %d from other nodes", files.oldest + 1, began_with)
        if waited_s >= PATIENCE_S:
            log.warning("timed out copying the history up to revision %d; a restart tries again", files.oldest)

    async def _fetch_from_any(self, files: HistoryFiles) -> bool:
        """Fetch one segment, and return whether there was one to keep. Raise _NotNow if that is not known yet."""
        leader, linked = self._node.leader, self._peers.linked
        # A node that has a leader has had time to connect to every member that is up.
        is_known = bool(leader) and len(linked) >= (self._count_peers() + 1) // 2
        if self._source and self._source not in linked:
            is_known = False
        remote, awaits_neighbour = self._sites.remote_peers, False
        for peer in sorted(linked, key=lambda peer: (peer in remote, peer != self._source, peer == leader)):
            if peer in remote and (awaits_neighbour or self._lags()):
                raise _Postponed
            try:
                if await self._fetch(files, peer):
                    return True
            except _Postponed:
                awaits_neighbour = True
            except _NotNow:
                if peer == self._source or peer in remote or self._peers.is_responsive(peer):
                    is_known = False
        if not is_known:
            raise _NotNow
        return False

    def _lags(self) -> bool:
        report = self._sites.report()
        return report is not None and (report.age_ms is None or report.age_ms > MAX_LAG_MS)

    async def _fetch(self, files: HistoryFiles, peer: str) -> bool:
        revision = files.oldest
        first = await self._request_part(peer, revision, 0)
        if first is None or first.after >= revision or not files.has_room_for(first.total_bytes, first.age_s):
            return False
        self._source = peer
        parts, offset = [first.data], len(first.data)
        while offset < first.total_bytes:
            part = await self._request_part(peer, revision, offset)
            if part is None or part.after != first.after:
                return False
            parts.append(part.data)
            offset += len(part.data)
        if files.oldest != revision:
            return False
        segment = first._replace(data=b"".join(parts))
        del parts
        if (error := await _result_of(lambda done: files.prepend(segment, done))) is not None:
            log.warning("cannot keep the history after revision %d from %s: %s", first.after, peer, error)
        return files.oldest < revision

    async def _request_part(self, peer: str, revision: int, offset: int) -> SegmentPart | None:
        is_slow = peer in self._sites.remote_peers and self._peers.is_responsive(peer)
        reply = await self._peers.ask(peer, ReadHistory(revision, offset), REMOTE_TIMEOUT_S if is_slow else None)
        if reply is None or reply.status == Status.FUTURE_REVISION:
            raise _NotNow
        if reply.status == Status.OVERLOADED:
            raise _Postponed
        return SegmentPart(*decode_history_part(reply.body)) if reply.status == Status.OK else None

    async def _serve(self, peer: str, request: ReadHistory) -> PeerReply:
        files = self._files
        if files is None or self._node.alarm or self._sites.is_superseded:
            return PeerReply(Status.COMPACTED)
        if files.last < request.revision <= self._table.revision and not self._table.is_applying:
            self._history.flush()
        if request.revision > files.last:
            return PeerReply(Status.FUTURE_REVISION)
        if request.revision <= files.oldest and self._fetches_for(peer):
            return PeerReply(Status.OVERLOADED)
        part = await _result_of(lambda done: files.read_part(request.revision, request.offset, PART_BYTES, done))
        return PeerReply(Status.COMPACTED) if part is None else PeerReply(Status.OK, encode_history_part(*part))

    def _fetches_for(self, peer: str) -> bool:
        """Return whether a peer should wait for the history that this node is fetching, to spare the line."""
        remote = self._sites.remote_peers
        return self._history.is_filling and bool(remote) and peer not in remote and self._node.status().node_id < peer


async def _result_of(start: Callable[[Callable[[Any], object]], None]) -> Any:
    """Call `start(done)`, and return what `done` receives."""
    results: asyncio.Queue[Any] = asyncio.Queue()
    start(results.put_nowait)
    return await results.get()
