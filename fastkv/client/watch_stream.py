"""What a watch hears: a task that keeps it going at one node or another, and the changes that nobody has taken yet.

What counts is `_received_revision`, the revision up to which everything has arrived here. Wherever the watch goes on, it goes on
behind that one. So nothing is lost or told twice, whatever becomes of connections and nodes.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Iterator
from contextlib import suppress

from fastkv.client.backoff import Backoff
from fastkv.client.cluster import Cluster
from fastkv.client.connection import Connection, Reply
from fastkv.client.marshalling import error_from_reply, item_of, revision_of
from fastkv.client.results import Change, ChangeKind, Item
from fastkv.client.transport_errors import ConnectionLostError
from fastkv.codec import Cause, Opcode, Status
from fastkv.errors import FastKVError, NotDone, ProtocolError, Timeout
from fastkv.wire.client import decode_write_result, encode_get
from fastkv.wire.watches import WatchRequest, decode_events, encode_cancel, encode_watch

UNREAD_BYTES = 4 << 20
"""If nobody takes the changes, the watch pauses once so much is here, and goes on when all of it was taken."""
CHANGE_BYTES = 500
"""What a change takes in memory beside its key and its values, roughly."""

_KINDS: dict[int, ChangeKind] = {Cause.CHANGED: "put", Cause.DELETED: "delete", Cause.EXPIRED: "expire"}
_PROBE_READ = encode_get(b"any")
# Another node may be able to do what this one refuses.
_NODE_SPECIFIC_STATUSES = frozenset({Status.COMPACTED, Status.TOO_MANY_WATCHES})
# The node is of no use for now.
_NOT_SERVING = frozenset(
    {
        Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.TIMEOUT,
        Status.CORRUPT_STATE,
    }
)  # fmt: skip


class ChangeFeed:
    """The changes behind a revision, or from now on. `start` begins to fetch them, and `end` has to be called then."""

    def __init__(self, cluster: Cluster, request: WatchRequest) -> None:
        self.revision = request.after
        """Everything up to there was taken, or there was nothing."""
        self.ended = False
        self._cluster = cluster
        self._request = request
        self._received_revision = request.after
        self._unread: deque[tuple[Change | None, int | None]] = deque()
        """Changes, each with the revision of which it is the last one; without a change, how far there is nothing."""
        self._unread_bytes = 0      # that came since all was taken for the last time
        self._response_count = 0             # answers so far; the first one says where the watch begins
        self._undecodable_after: int | None = -1       # the revision behind which an answer has broken the connection
        self._failure: Exception | None = None
        self._news = asyncio.Event()
        self._wanted = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    # -- taking changes ----------------------------------------------------------------------------------------------

    def take_all(self) -> list[Change]:
        """All changes that are here: those of a revision together."""
        changes = []
        while (change := self.take()) is not None:
            changes.append(change)
        return changes

    def take(self) -> Change | None:
        """The next change that is here; None if there is none. May be called from any thread."""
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
        """Wait until there may be something to take. False if the watch was ended; raises why it cannot go on."""
        await self.begin()
        while not self._unread:
            if not await self.news():
                return False
        return True

    async def news(self) -> bool:
        """Wait for what a node says next, if only up to where there is nothing. As `more`, once it has begun."""
        if self.ended:
            return False
        if self._failure is not None:
            raise self._failure
        self._wanted.set()
        self._news.clear()
        await self._news.wait()
        return True

    async def begin(self) -> None:
        """Wait until a node tells us of changes. Errors as of a read if that takes longer than a request may."""
        if self._response_count or self._over:
            return
        until = self._cluster.deadline(None)
        await self._cluster.connect()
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
        """Fetch nothing more, and forget what nobody has taken. Whoever waits for changes gets the reason, if any."""
        if not self._over:
            self.ended, self._failure = reason is None, reason
        self._unread.clear()
        self._news.set()
        if self._task is not None:
            self._task.cancel()

    async def end(self, reason: FastKVError | None = None) -> None:
        """Stop, and wait until that is done."""
        self.stop(reason)
        if self._task is not None:
            await asyncio.wait((self._task,))

    def copy(self, cluster: Cluster) -> ChangeFeed:
        """The same watch for a client of another process: it has what is here, and goes on by itself."""
        feed = ChangeFeed(cluster, self._request._replace(after=self._received_revision))
        feed.revision, feed.ended, feed._failure = self.revision, self.ended, self._failure
        feed._unread.extend(self._unread)
        return feed

    # -- fetching them -----------------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        """Listen to one node after the other, for as long as somebody takes the changes."""
        backoff = Backoff(random.Random())
        try:
            while True:
                await self._wanted.wait()
                response_count = self._response_count
                refused = await self._listen(await self._cluster.connected())
                if refused is not None and refused.status in _NODE_SPECIFIC_STATUSES:
                    refused = await self._try_other_nodes(refused)
                if refused is not None and refused.status not in _NOT_SERVING:
                    raise error_from_reply(refused)
                if self._response_count != response_count:
                    backoff.reset()
                    continue
                await asyncio.sleep(backoff.next_s())
                if refused is not None:
                    with suppress(NotDone):     # the client moves to a node that can answer
                        await self._cluster.request(Opcode.GET, _PROBE_READ, writes=False)
        except Exception as error:              # whoever waits for changes has to hear of it, whatever it is
            self._failure = error
            self._news.set()

    async def _try_other_nodes(self, refused: Reply) -> Reply | None:
        """Listen to another node until this one can go on. Answers the refusal if no other node can do better."""
        asked = {refused.connection.hello.node_id}
        until = revision_of(refused) if refused.status == Status.COMPACTED else None
        deadline = self._cluster.deadline(None)
        backoff = Backoff(random.Random())
        while True:
            silent = False
            for address in await self._cluster.nodes():
                try:
                    connection = await self._cluster.connected_to(address)
                except ConnectionRefusedError:
                    continue                    # a node that is down has forgotten the changes, too
                except (OSError, FastKVError):
                    silent = True
                    continue
                try:
                    if connection.hello.node_id not in asked:
                        asked.add(connection.hello.node_id)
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
        """Hear of changes from one node. Answers why it tells no more, if it says so.

        Ends by itself when everything up to the revision `until` was told, and when nobody takes the changes.
        """
        ended: asyncio.Future[Reply | FastKVError | None] = asyncio.get_running_loop().create_future()

        def on_reply(reply: Reply | Exception) -> None:
            if ended.done():
                return                          # the next node tells it again
            if isinstance(reply, Exception):
                ended.set_result(self._lost(reply))
            elif reply.status != Status.OK:
                ended.set_result(None if reply.status == Status.WATCH_ENDED else reply)
            else:
                try:
                    keep_listening = self._enqueue(reply.body)
                except ValueError as error:
                    ended.set_result(ProtocolError(f"invalid watch events from the server: {error}"))
                else:
                    received = self._received_revision
                    if not keep_listening or (until is not None and received is not None and received >= until):
                        ended.set_result(None)

        body = encode_watch(self._request._replace(after=self._received_revision))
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
        """Why to give up after a lost connection: for the second time, what comes behind this revision is unreadable.

        An answer may be longer than a client takes. Whoever asked for it again and again would break the connection
        for all other requests, too.
        """
        reason = error.reason if isinstance(error, ConnectionLostError) else error
        if not isinstance(reason, ProtocolError):
            return None
        before, self._undecodable_after = self._undecodable_after, self._received_revision
        return reason if before == self._received_revision else None

    def _enqueue(self, body: bytes) -> bool:
        """Keep what a node has told. False if so much is here that the watch has to pause."""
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
        self._unread.extend(arrived)        # at once: another thread may be taking what is here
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
