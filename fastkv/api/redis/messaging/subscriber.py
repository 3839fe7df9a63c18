"""One client's subscriptions, and the messages on their way to it."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv.api.redis.client_info import ClientInfo
from fastkv.api.redis.messaging.pattern_index import ENTRY_BYTES
from fastkv.api.redis.messaging.pubsub_registry import PATTERN, PubSubRegistry
from fastkv.api.redis.replies import Push, Reply, encode
from fastkv.wire.peer_requests import SubscriptionKind

log = logging.getLogger(__name__)

Cleanup = Callable[[], None] | None
SUBSCRIPTION_COMMANDS = frozenset(b"subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe".split())
MAX_UNCONFIRMED_BYTES = 256 << 10
SUBSCRIPTION_BYTES = 448
"""The memory for each, besides its name."""


def subscription_bytes(name: bytes, kind: SubscriptionKind) -> int:
    """Return the memory of a subscription on its client's node."""
    return len(name) + SUBSCRIPTION_BYTES + (ENTRY_BYTES if kind == PATTERN else 0)


class _HeldReply(NamedTuple):
    output: bytes
    awaited: list[asyncio.Future[Any]]
    send: Callable[[bytes], object]
    may_pass_on: bool
    """Whether the next command may send the output instead."""


class Subscriber:
    """Receives a client's pub/sub messages, keyspace notifications, invalidations and MONITOR lines."""

    def __init__(self, client_id: int, connection: RedisConnection, registry: PubSubRegistry, info: ClientInfo) -> None:
        self._id, self.connection, self._registry, self._info = client_id, connection, registry, info
        self.names: dict[SubscriptionKind, dict[bytes, Cleanup]] = {kind: {} for kind in SubscriptionKind}
        """The subscriptions, each with its cleanup function; see `keyspace_notifications`."""
        self.subscribed_bytes = 0
        """The memory of the channels and patterns."""
        self.notification_bytes = 0
        """The memory of the watches for keyspace notifications."""
        self.has_changed = False
        """Whether the peers may not know of a change yet; see `confirm`."""
        self._unconfirmed: bytearray | None = None
        """The confirmations and later messages that wait while the peers learn of a change."""
        self._held: _HeldReply | None = None
        self.served_s = 0
        """When the node last sent a message or kept the client waiting, for the idle timeout."""
        self._dropped = False

    @property
    def memory_bytes(self) -> int:
        """The memory of the subscriptions and of the waiting messages."""
        held_bytes = len(self._unconfirmed or b"") + (len(self._held.output) if self._held else 0)
        return self.subscribed_bytes + self.notification_bytes + held_bytes

    @property
    def count(self) -> int:
        """The number of subscribed channels and patterns."""
        return sum(map(len, self.names.values()))

    @property
    def is_restricted(self) -> bool:
        """Whether only pub/sub commands are allowed, because RESP2 cannot distinguish replies from messages."""
        return self.connection.state.protocol == 2 and self.count > 0

    def selects_all_events(self, name: bytes, kind: SubscriptionKind) -> bool:
        """Return whether a subscription is for all of a sentinel's events, and so for no application's messages."""
        return self._info.on_sentinel_port and kind == PATTERN and name == b"*"

    def subscribe(self, name: bytes, kind: SubscriptionKind, end: Cleanup = None) -> None:
        """Subscribe to a channel or a pattern. `end` is called on unsubscribe."""
        self.names[kind][name] = end
        self.subscribed_bytes += subscription_bytes(name, kind)
        if not self.selects_all_events(name, kind):
            self._registry.subscribe(self, name, kind)
        self.has_changed = True

    def unsubscribe(self, name: bytes, kind: SubscriptionKind) -> None:
        """Unsubscribe from a channel or a pattern. Do nothing if not subscribed."""
        subscribed = self.names[kind]
        if name in subscribed:
            self.subscribed_bytes -= subscription_bytes(name, kind)
            if not self.selects_all_events(name, kind):
                self._registry.unsubscribe(self, name, kind)
            self.has_changed = True
            if (end := subscribed.pop(name)) is not None:
                end()
            if not self.count:
                self._registry.remove_listener(self)

    def confirm(
        self, shared: asyncio.Future[list[None]], reply: bytes, send: Callable[[bytes], object], *, ends_command: bool
    ) -> None:
        """Hold a reply until the changed subscriptions have their start, and `shared` shows that the peers count them.

        Then call `send` with the reply, followed by the messages that arrived meanwhile.

        As soon as the next command changes subscriptions too, leave the output to it, and call `send` with none.
        Clients such as Celery do not wait for a confirmation, so a subscription must not take effect late.
        """
        output = b"".join((self._unconfirmed or b"", reply))
        awaited = [each for each in (shared, self._registry.starts_known) if each is not None and not each.done()]
        self._unconfirmed = bytearray()
        self._held = held = _HeldReply(output, awaited, send, ends_command and len(output) < MAX_UNCONFIRMED_BYTES)
        self._release_reply()
        if self._held is held:
            self.connection.on_input = self._release_reply
            for each in awaited:
                each.add_done_callback(lambda _: self._release_reply())

    def _release_reply(self) -> None:
        """End the wait of `confirm` if its condition is met."""
        held = self._held
        if held is None:
            return
        is_confirmed = all(each.done() for each in held.awaited)
        is_followed = held.may_pass_on and (self.connection.next_command or b"").lower() in SUBSCRIPTION_COMMANDS
        if is_confirmed or is_followed:
            output = b"".join((held.output, self._unconfirmed or b""))
            self._held = self.connection.on_input = None
            self.has_changed, self._unconfirmed = (False, None) if is_confirmed else (True, bytearray(output))
            held.send(output if is_confirmed else b"")

    def unsubscribe_all(self) -> Iterator[None]:
        """Unsubscribe from all channels and patterns, yielding after each."""
        for kind, names in self.names.items():
            for name in list(names):
                self.unsubscribe(name, kind)
                yield

    def send(self, *fields: Reply) -> None:
        """Encode and push a message."""
        self.push(encode(Push(fields), self.connection.state.protocol))

    def push(self, message: bytes) -> None:
        """Send an encoded message. As in Redis, disconnect a slow client before its output exhausts the memory."""
        limit_bytes = self._registry.unread_limit_bytes
        self.served_s = int(time.monotonic())
        if self.connection.unread + len(self._unconfirmed or b"") > limit_bytes:
            self._registry.slow_subscribers += not self._dropped
            self.drop(f"its unread messages exceed limits.subscriber_bytes ({limit_bytes})")
        elif self._unconfirmed is not None:
            self._unconfirmed += message
        else:
            self.connection.push(message)

    def drop(self, reason: str) -> None:
        """Log why the subscriber will miss messages, and close its connection."""
        if not self._dropped:
            self._dropped = True
            log.warning("disconnecting Redis subscriber %d at %s: %s", self._id, self._info.peer, reason)
            self.connection.abort()
