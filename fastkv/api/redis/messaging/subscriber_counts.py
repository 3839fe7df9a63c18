"""Counts the subscribers of the whole cluster (docs/adr/0070).

Each node sends its counts to its peers, so PUBLISH, which must be fast and may run in a script, counts without asking.
A peer's counts are ignored while it is not responsive, and discarded with its link. A new link starts with all counts.
While some are missing, because they exceed the limit or are still arriving, PUBSUB fails rather than leave them out.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.helpers.glob import match_within
from fastkv.api.redis.globs import steps_for_each
from fastkv.api.redis.messaging.pattern_index import ENTRY_BYTES, PatternIndex
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL, PubSubRegistry
from fastkv.api.redis.replies import CommandError
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.requests.slices import SMALL_STEPS
from fastkv.wire.peer_requests import PeerReply, SubscriberCount, SubscriptionKind, SyncCounts, UpdateCounts

log = logging.getLogger(__name__)

UPDATE_BYTES = 64 << 10
"""An update takes no further name once it has this many bytes."""
SUBSCRIPTION_BYTES = 112
"""The memory of a count, besides its name."""

Subscription = tuple[bytes, SubscriptionKind]


class PeerCounts:
    """The subscriber counts that one peer has sent."""

    def __init__(self, peer: str, channels_bytes: int) -> None:
        self._peer = peer
        self.by_kind: dict[SubscriptionKind, dict[bytes, int]] = {kind: {} for kind in SubscriptionKind}
        self._free_bytes = channels_bytes
        self._index = PatternIndex()
        self.is_arriving = False
        """Whether the peer is still sending all its counts."""
        self._has_omitted = False
        self.may_fit = False
        """Whether a subscription has ended since one was last omitted, so that it is worth fetching all again."""

    def update(self, name: bytes, subscribers: int, kind: SubscriptionKind) -> None:
        """Store a count, unless it is for a new name that exceeds the limit."""
        counts = self.by_kind[kind]
        nbytes = len(name) + SUBSCRIPTION_BYTES + (ENTRY_BYTES if kind == PATTERN else 0)
        if counts.pop(name, 0):
            self._free_bytes += nbytes
            if kind == PATTERN:
                self._index.remove(name)
        if not subscribers:
            self.may_fit = self._has_omitted
            return
        if nbytes <= self._free_bytes:
            counts[name] = subscribers
            self._free_bytes -= nbytes
            if kind == PATTERN:
                self._index.add(name)
            return
        if not self._has_omitted:
            log.warning("not counting all subscribers of %s: they exceed 1/32 of limits.memory_bytes", self._peer)
        self._has_omitted = True
        self.may_fit = False

    def count(self, name: bytes, kind: SubscriptionKind) -> int:
        """Return the number of subscribers of exactly this name. Raise CommandError if it is not known."""
        if name not in self.by_kind[kind]:
            self._require_all()
        return self.by_kind[kind].get(name, 0)

    def names(self, kind: SubscriptionKind) -> Iterable[bytes]:
        """Return the names that have a subscriber. Raise CommandError if some are not known."""
        self._require_all()
        return self.by_kind[kind]

    def _require_all(self) -> None:
        if self._has_omitted:
            raise CommandError(
                f"ERR cannot count the subscribers of node {self._peer}: its subscriptions exceed 1/32 of this node's "
                "limits.memory_bytes; spread them over more nodes, or raise the setting"
            )
        if self.is_arriving:
            raise CommandError(f"ERR cannot count the subscribers of node {self._peer} until they have arrived; retry")

    def receiver_count(self, channel: bytes, sharded: bool) -> int:
        """Return the number of subscriptions that match a channel."""
        if sharded:
            return self.by_kind[SHARD_CHANNEL].get(channel, 0)
        count = self.by_kind[CHANNEL].get(channel, 0)
        if not self.by_kind[PATTERN]:
            return count
        patterns = self._index.candidates(channel)
        steps = steps_for_each(len(patterns))
        return count + sum(self.by_kind[PATTERN][each] for each in patterns if match_within(each, channel, steps))


class CountSender:
    """Keeps one peer's copy of this node's counts current.

    One update is in flight at a time, and is repeated until the peer acknowledges it. It has counts, not differences,
    so a repetition is harmless. Changes meanwhile are collected for the next pass.
    """

    def __init__(self, peer: str, requests: PeerRequests, local: PubSubRegistry, channels_bytes: int) -> None:
        self._channels_bytes = channels_bytes
        self._peer, self._requests, self._local = peer, requests, local
        self._changed: set[Subscription] | None = None
        """What the next pass sends; None for all subscriptions."""
        self._changed_bytes = 0
        self._next_waiters: list[asyncio.Event] = []
        self._waiters: list[asyncio.Event] = []
        """Set after the next pass, and after the current one."""
        self._task: asyncio.Task[None] | None = requests.spawn(self._run())

    def add_change(self, name: bytes, kind: SubscriptionKind) -> None:
        """Schedule an update of one count."""
        if self._changed is not None and (name, kind) not in self._changed:
            self._changed.add((name, kind))
            self._changed_bytes += len(name) + SUBSCRIPTION_BYTES
            if self._changed_bytes > self._channels_bytes:       # the peer has long been silent
                self._changed = None
        if self._task is None:
            self._task = self._requests.spawn(self._run())

    def restart(self) -> None:
        """Send all counts, without waiting for the update in flight."""
        if self._task is not None:
            self._task.cancel()
        self._changed, self._task = None, self._requests.spawn(self._run())

    def stop(self) -> None:
        """Stop sending."""
        if self._task is not None:
            self._task.cancel()
        self._task = None
        self._release_all()

    async def wait(self) -> None:
        """Wait until the peer has the current counts, or has failed to acknowledge an update in time."""
        if self._task is not None:
            event = asyncio.Event()
            (self._waiters if self._is_clean() else self._next_waiters).append(event)
            await event.wait()

    def _is_clean(self) -> bool:
        return self._changed is not None and not self._changed

    async def _run(self) -> None:
        while not self._is_clean():
            changed, self._changed, self._changed_bytes = self._changed, set(), 0
            self._waiters, self._next_waiters = self._waiters + self._next_waiters, []
            if await self._send_pass(changed):
                _release(self._waiters)
            else:
                self._changed = None
        self._task = None

    async def _send_pass(self, changed: set[Subscription] | None) -> bool:
        """Send these counts, or all. Return False if the peer has discarded the earlier ones."""
        local, replace = self._local, changed is None
        subscriptions: Iterable[Subscription] = changed or (
            (name, kind) for kind in SubscriptionKind for name in local.names(kind)
        )
        for chunk in _split(subscriptions):
            counts = [SubscriberCount(name, local.count(name, kind), kind) for name, kind in chunk]
            while (reply := await self._requests.ask(self._peer, UpdateCounts(replace, counts))) is None:
                self._release_all()
                if self._peer not in self._requests.linked:
                    return True         # a new link gets a new sender
            if reply.status != Status.OK:
                return False
            replace = False
        return True

    def _release_all(self) -> None:
        _release(self._waiters)
        _release(self._next_waiters)


def _release(waiters: list[asyncio.Event]) -> None:
    while waiters:
        waiters.pop().set()


def _split(subscriptions: Iterable[Subscription]) -> Iterator[list[Subscription]]:
    """Yield the subscriptions of each update. All are full except the last, which may be empty."""
    chunk: list[Subscription] = []
    nbytes = 0
    for subscription in subscriptions:
        chunk.append(subscription)
        nbytes += len(subscription[0])
        if _is_full(chunk, nbytes):
            yield chunk
            chunk, nbytes = [], 0
    yield chunk


def _is_full(update: Sequence[object], names_bytes: int) -> bool:
    return len(update) >= SMALL_STEPS or names_bytes >= UPDATE_BYTES


class SubscriberCounts:
    """The subscriptions of this node and of its reachable peers."""

    def __init__(
        self, requests: PeerRequests, local: PubSubRegistry, channels_bytes: int,
        on_counted: Callable[[list[str]], None],
    ) -> None:  # fmt: skip
        self._channels_bytes = channels_bytes
        """The memory for the counts of each peer."""
        self._requests, self._local = requests, local
        self._on_counted = on_counted
        """Called with the peers whose subscribers a PUBSUB reply covers."""
        self._senders: dict[str, CountSender] = {}
        self._received: dict[str, PeerCounts] = {}
        self._counted_for_script: list[str] | None = None
        requests.link_listeners.append(self._on_link_changed)
        requests.handlers[UpdateCounts] = self._on_update
        requests.handlers[SyncCounts] = self._on_sync

    def receiver_count(self, channel: bytes, sharded: bool = False) -> int:
        """Return the number of subscriptions in the whole cluster that match a channel."""
        return self._local.receiver_count(channel, sharded) + self.remote_receiver_count(channel, sharded)

    def remote_receiver_count(self, channel: bytes, sharded: bool) -> int:
        """Return the number of subscriptions on other nodes that match a channel."""
        total = 0
        for peer, counts in self._received.items():
            if (count := counts.receiver_count(channel, sharded)) and self._requests.is_responsive(peer):
                total += count
        return total

    def share(self) -> asyncio.Future[list[None]]:
        """Return a future that is done once the reachable peers count this node's current subscriptions."""
        is_responsive = self._requests.is_responsive
        return asyncio.gather(*(sender.wait() for peer, sender in self._senders.items() if is_responsive(peer)))

    async def fetch(self) -> list[PeerCounts]:
        """Return the current counts of the reachable peers.

        The stored counts may be out of date if this node has just started or resumed, so each peer confirms them.
        """
        await asyncio.gather(*map(self._sync, self._requests.reachable))
        return self.reachable_counts()

    def reachable_counts(self) -> list[PeerCounts]:
        """Return the stored counts of the reachable peers. The others will disconnect their subscribers."""
        peers = [peer for peer in self._requests.reachable if peer in self._received]
        self._on_counted(peers)
        return [self._received[peer] for peer in peers]

    def counts_for_script(self) -> list[PeerCounts]:
        """Do the same in a fiber. Only the thread-safe call of the event loop leaves its queues of handles alone."""
        peers = [peer for peer in self._requests.reachable if peer in self._received]
        if peers != self._counted_for_script:
            self._counted_for_script = peers
            asyncio.get_running_loop().call_soon_threadsafe(self._report_counted, peers)
        return [self._received[peer] for peer in peers]

    def _report_counted(self, peers: list[str]) -> None:
        self._counted_for_script = None
        self._on_counted(peers)
        for peer in peers:
            if peer in self._received and self._received[peer].may_fit:
                self._requests.spawn(self._sync(peer))

    async def _sync(self, peer: str) -> None:
        counts = self._received.get(peer)
        await self._requests.ask(peer, SyncCounts(resend=counts is None or counts.may_fit))

    def note_change(self, name: bytes, kind: SubscriptionKind) -> None:
        """Tell the peers that the number of this node's subscribers of a channel or a pattern has changed."""
        for sender in self._senders.values():
            sender.add_change(name, kind)

    def _on_link_changed(self, peer: str) -> None:
        linked = self._requests.linked
        for each in {peer, *(self._senders.keys() - linked)}:      # the link to a removed member ends without notice
            self._received.pop(each, None)
            if each in self._senders:
                self._senders.pop(each).stop()
        if peer in linked:
            self._senders[peer] = CountSender(peer, self._requests, self._local, self._channels_bytes)
            self._requests.spawn(self._sync(peer))

    async def _on_update(self, peer: str, request: UpdateCounts) -> PeerReply:
        if request.replace:
            self._received[peer] = PeerCounts(peer, self._channels_bytes)
            self._received[peer].is_arriving = True
        counts = self._received.get(peer)
        if counts is None:
            return PeerReply(Status.KEY_NOT_FOUND)
        for name, subscribers, kind in request.counts:
            counts.update(name, subscribers, kind)
        counts.is_arriving &= _is_full(request.counts, sum(len(each.name) for each in request.counts))
        return PeerReply()

    async def _on_sync(self, peer: str, request: SyncCounts) -> PeerReply:
        if (sender := self._senders.get(peer)) is not None:
            if request.resend:
                sender.restart()
            await sender.wait()
        return PeerReply()
