"""The background task that keeps a watch running on one node or another, and its buffer of unread changes.

`_received_revision` is the revision up to which every change has arrived. The watch always resumes after it, so no
change is lost or duplicated when a connection or a node fails.
"""

import asyncio
import random
from collections import deque
from collections.abc import Iterator
from contextlib import suppress

from fastkv.client.backoff import Backoff
from fastkv.client.connection import Connection, Reply
from fastkv.client.marshalling import error_from_reply, item_of, revision_of
from fastkv.client.results import Change, ChangeKind, Item
from fastkv.client.router import Router
from fastkv.client.transport_errors import ConnectionLostError
from fastkv.codec import Cause, Opcode, Status
from fastkv.errors import FastKVError, NotDone, ProtocolError, Timeout
from fastkv.wire.client import decode_write_result, encode_get
from fastkv.wire.watches import MORE_PARTS, WatchRequest, decode_events, encode_cancel, encode_watch

UNREAD_BYTES = 4 << 20
"""The watch pauses once this much is buffered, and resumes when the buffer has been drained."""
CHANGE_BYTES = 500
"""The approximate memory overhead of one change, excluding its key and values."""

_KINDS: dict[int, ChangeKind] = {Cause.CHANGED: "put", Cause.DELETED: "delete", Cause.EXPIRED: "expire"}
_PROBE_READ = encode_get(b"any")
# Another node may be able to serve a watch that this one rejects.
_NODE_SPECIFIC_STATUSES = frozenset({Status.COMPACTED, Status.TOO_MANY_WATCHES})
# The node is temporarily unable to serve.
_NOT_SERVING = frozenset(
    {
        Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.TIMEOUT,
        Status.CORRUPT_STATE,
    }
)  # fmt: skip


class ChangeFeed:
    """The changes after a revision, or from now on. `begin` starts fetching them; `end` must then be called."""

    def __init__(self, router: Router, request: WatchRequest) -> None:
        self.revision = request.after
        """The revision up to which all changes have been consumed."""
        self.ended = False
        self._router, self._route = router, router.route(request.start)
        self._request = request
        self._received_revision = request.after
        self._unread: deque[tuple[Change | None, int | None]] = deque()
        """(change, the revision that it completes or None). A change of None is a progress notification."""
        self._unread_bytes = 0      # received since the buffer was last empty
        self._response_count = 0             # the first response reports where the watch starts
        self._undecodable_after: int | None = -1       # the revision after which a response broke the connection
        self._failure: Exception | None = None
        self._news = asyncio.Event()
        self._wanted = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    # -- consuming changes ---------------------------------------------------------------------------------------------

    def take_all(self) -> list[Change]:
        """Remove and return all buffered changes. The changes of one revision are buffered together."""
        changes = []
        while (change := self.take()) is not None:
            changes.append(change)
        return changes

    def take(self) -> Change | None:
        """Remove and return the next buffered change, or None. Thread-safe."""
        while True:
            try:
                change, revision = self._unread.popleft()
            except IndexError:
                return None
            if revision is not None:
                self.revision = revision
            if change is not None:
                return change

    async def more(self) -> bool:
        """Wait until the buffer is not empty. Return False if the watch was closed, or raise its failure."""
        await self.begin()
        while not self._unread:
            if not await self.news():
                return False
        return True

    async def news(self) -> bool:
        """Wait for the next response, which may be only a progress notification. Returns and raises as `more` does."""
        if self.ended:
            return False
        if self._failure is not None:
            raise self._failure
        self._wanted.set()
        self._news.clear()
        await self._news.wait()
        return True

    async def begin(self) -> None:
        """Wait until the watch is established. Raises the errors of a read if that exceeds the client's timeout."""
        if self._response_count or self._over:
            return
        until = self._route.cluster.deadline(None)
        await self._route.cluster.connect()
        if self._task is None:
            self._task = asyncio.create_task(self._follow())
        try:
            async with asyncio.timeout_at(until):
                while not self._response_count and not self._over:
                    self._wanted.set()
                    self._news.clear()
                    await self._news.wait()
        except TimeoutError:
            raise Timeout("timed out establishing the watch") from None
        if self._failure is not None:
            raise self._failure

    @property
    def _over(self) -> bool:
        return self.ended or self._failure is not None

    def stop(self, reason: FastKVError | None = None) -> None:
        """Stop fetching and discard buffered changes. If `reason` is given, it is raised in waiting consumers."""
        if not self._over:
            self.ended, self._failure = reason is None, reason
        self._unread.clear()
        self._news.set()
        if self._task is not None:
            self._task.cancel()

    async def end(self, reason: FastKVError | None = None) -> None:
        """Stop, and wait for the background task to finish."""
        self.stop(reason)
        if self._task is not None:
            await asyncio.wait((self._task,))

    def copy(self, router: Router) -> ChangeFeed:
        """Return a copy for the client of a forked process. It has the buffered changes and resumes independently."""
        feed = ChangeFeed(router, self._request._replace(after=self._received_revision))
        feed.revision, feed.ended, feed._failure = self.revision, self.ended, self._failure
        feed._unread.extend(self._unread)
        return feed

    # -- fetching changes ----------------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        """Stream changes from one node after another, for as long as they are consumed."""
        backoff = Backoff(random.Random())
        try:
            while True:
                await self._wanted.wait()
                response_count = self._response_count
                refused = await self._listen(await self._route.cluster.connected())
                if refused is not None and refused.status in _NODE_SPECIFIC_STATUSES:
                    refused = await self._try_other_nodes(refused)
                if refused is not None and refused.status == Status.MOVED and self._router.follows:
                    # The new shard has the source's revisions and changes up to the split.
                    await self._find_shard()
                elif refused is not None and refused.status not in _NOT_SERVING:
                    raise error_from_reply(refused)
                if self._response_count != response_count:
                    backoff.reset()
                    continue
                await asyncio.sleep(backoff.next_s())
                if refused is not None:
                    with suppress(NotDone):     # a read makes the client switch to a working node
                        await self._route.cluster.request(Opcode.GET, _PROBE_READ, writes=False)
        except Exception as error:              # every exception must reach the consumers
            self._failure = error
            self._news.set()

    async def _find_shard(self) -> None:
        with suppress(NotDone):         # a watcher waits through an outage
            await self._router.follow(self._request.start, self._route, self._route.cluster.deadline(None))
        self._route = self._router.route(self._request.start)

    async def _try_other_nodes(self, refused: Reply) -> Reply | None:
        """Stream from another node until the current one can continue. Return the rejection if all nodes reject."""
        tried = {refused.connection.hello.node_id}
        until = revision_of(refused) if refused.status == Status.COMPACTED else None
        deadline = self._route.cluster.deadline(None)
        backoff = Backoff(random.Random())
        while True:
            silent = False
            for node in await self._route.cluster.nodes():
                try:
                    connection = await self._route.cluster.connected_to(node)
                except ConnectionRefusedError:
                    continue                    # a node that is down has lost its history too
                except (OSError, FastKVError):
                    silent = True
                    continue
                try:
                    if connection.hello.node_id not in tried:
                        tried.add(connection.hello.node_id)
                        answer = await self._listen(connection, until)
                        if answer is None or answer.status not in _NODE_SPECIFIC_STATUSES:
                            return answer
                        if answer.status == refused.status == Status.COMPACTED:
                            refused = min(refused, answer, key=revision_of)
                finally:
                    connection.retire()
            if not silent or asyncio.get_running_loop().time() > deadline:
                return refused
            await asyncio.sleep(backoff.next_s())

    async def _listen(self, connection: Connection, until: int | None = None) -> Reply | None:
        """Stream changes from one node. Return the reply with which the node rejects or ends the watch, if it matters.

        Returns None if the watch can simply resume: the connection was lost, the node ended the watch, the revision
        `until` was reached, or the buffer is full.
        """
        ended: asyncio.Future[Reply | FastKVError | None] = asyncio.get_running_loop().create_future()
        parts: list[bytes] = []

        def on_reply(reply: Reply | Exception) -> None:
            if ended.done():
                return                          # the next node resends these changes
            if isinstance(reply, Exception):
                ended.set_result(self._lost(reply))
            elif reply.status not in (Status.OK, Status.WATCH_ENDED):
                ended.set_result(reply)
            elif reply.flags & MORE_PARTS:
                parts.append(reply.body)
            else:
                whole = b"".join([*parts, reply.body])
                parts.clear()
                try:
                    # WATCH_ENDED is a last progress notification. A restarted node may have no earlier history.
                    keep_listening = self._enqueue(whole) and reply.status == Status.OK
                except ValueError as error:
                    ended.set_result(ProtocolError(f"invalid watch events from the server: {error}"))
                else:
                    received = self._received_revision
                    if not keep_listening or (until is not None and received is not None and received >= until):
                        ended.set_result(None)

        body = encode_watch(self._request._replace(after=self._received_revision), in_parts=True)
        try:
            request_id = connection.subscribe(Opcode.WATCH, body, on_reply)
        except ConnectionLostError:
            return None
        try:
            outcome = await ended
        finally:
            connection.unsubscribe(request_id, Opcode.WATCH, encode_cancel(request_id))
        if isinstance(outcome, FastKVError):
            raise outcome
        return outcome

    def _lost(self, error: Exception) -> ProtocolError | None:
        """Return the error to give up with if the response after the same revision has broken the connection twice.

        Requesting an invalid response repeatedly would keep breaking the connection for all other requests.
        """
        reason = error.reason if isinstance(error, ConnectionLostError) else error
        if not isinstance(reason, ProtocolError):
            return None
        before, self._undecodable_after = self._undecodable_after, self._received_revision
        return reason if before == self._received_revision else None

    def _enqueue(self, body: bytes) -> bool:
        """Buffer the changes of a response. Return False if the buffer is full and the watch must pause."""
        revision_received, events = decode_write_result(body)
        if not self._unread:
            self._unread_bytes = 0
        arrived: list[tuple[Change | None, int | None]] = []
        before: Change | None = None
        for change in _changes(events):
            if before is not None:
                arrived.append((before, before.revision if before.revision != change.revision else None))
            before = change
        if before is None and not self._unread:
            self.revision = revision_received
        else:
            arrived.append((before, revision_received))
        self._unread.extend(arrived)        # atomically, because another thread may be consuming
        self._received_revision = revision_received
        self._response_count += 1
        self._news.set()
        self._unread_bytes += len(events) + CHANGE_BYTES * len(arrived)
        if self._unread_bytes > UNREAD_BYTES:
            self._wanted.clear()
        return self._wanted.is_set()


def _changes(events: bytes) -> Iterator[Change]:
    for event in decode_events(events):
        item = item_of(event.key, event.record) if event.record else Item(event.key, None)
        prev = item_of(event.key, event.prev) if event.prev else None
        yield Change(_KINDS[event.cause], event.key, event.revision, item, prev)
