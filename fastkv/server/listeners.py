"""Connects a node to its services and to the Redis API, which are built after it. The simulator does the same."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

from fastkv.api.redis.messaging.pubsub_registry import PubSubRegistry
from fastkv.api.redis.server import CURSOR_CHANNEL, RedisServer
from fastkv.config.settings import Limits
from fastkv.node import Listeners
from fastkv.service.node_service import NodeService


class Layers(Protocol):
    """The owner of the layers above a node. It must have both before the node's first event."""

    service: NodeService
    redis: RedisServer


def create_channels(layers: Layers, limits: Limits) -> PubSubRegistry:
    """Create the registry of subscribers. It comes first, so that the node and the service call it directly."""
    return PubSubRegistry(limits.subscriber_bytes, lambda *changed: layers.redis.clients.counts.note_change(*changed))


def create_listeners(layers: Layers, channels: PubSubRegistry, admit_reply: Callable[[int], bool]) -> Listeners:
    """Return what the node calls in these layers."""
    return Listeners(
        on_auth_change=lambda: layers.service.authenticator.reload(),
        admit_reply=admit_reply,
        on_message=lambda *message: layers.redis.clients.script_messages.deliver(*message),
        relay=lambda *message: layers.service.topology.publish(*message),
        on_entries_skipped=partial(channels.close_listeners, "a snapshot has skipped scripts' messages", 0),
        has_subscribers=channels.has_subscribers,
        count_subscribers=lambda channel, sharded: layers.redis.clients.counts.receiver_count(channel, sharded),
        redirect=lambda slot: layers.service.shards.redis_error(slot),
        server_commands=lambda *call: layers.redis.script_calls.execute(*call),
        on_cursor=lambda key: layers.service.publish(CURSOR_CHANNEL, key),
    )
