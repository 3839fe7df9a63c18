"""PUBLISH, SUBSCRIBE and related commands.

Publishing requires write permission, and subscribing read permission, on the channel or on the key of that name in
database 0. Channels themselves belong to no database.
Shard channels have their own names and commands, and belong to a hash slot; see `across_shards` for the exceptions.
See `keyspace_notifications` for the channels that report changes to keys.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from itertools import chain, islice

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv._core.frontend.denials import range_denied
from fastkv._core.log.command import prefix_end
from fastkv._core.marks import mark
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.connection.client_state import MessageRoute
from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv._core.redis.declarations.key_specs import ALL_KEYS
from fastkv._core.redis.helpers.glob import literal_prefix
from fastkv.api.redis.command_table import Command, with_session
from fastkv.api.redis.errors import REDIS_CHANNEL_DENIED, error_for_status
from fastkv.api.redis.globs import matching
from fastkv.api.redis.limits import ReplyBudget, check_held
from fastkv.api.redis.messaging import across_shards, tracker
from fastkv.api.redis.messaging.keyspace_notifications import NOTIFICATION_PREFIX, KeyspaceSubscription, watches_for
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL
from fastkv.api.redis.messaging.subscriber import subscription_bytes
from fastkv.api.redis.replies import NO_REPLY, CommandError, EncodedReply, Push, Reply, ReplySequence, encode
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.api.redis.topology.sentinel_events import EVENT_NAMES
from fastkv.api.redis.topology.slots import wait_for_subscribers
from fastkv.service.access.principal import Caller
from fastkv.service.node_service import NodeService
from fastkv.service.requests.slices import SMALL_STEPS, in_chunks, pause
from fastkv.wire.peer_requests import SubscriptionKind

BACKPRESSURE_POLL_S = 0.005
PREFIXES = {CHANNEL: b"", PATTERN: b"p", SHARD_CHANNEL: b"s"}
"""What precedes `subscribe` and `unsubscribe` in a confirmation."""


def _check_permission(session: Session, access: int, start: bytes, end: bytes) -> None:
    grants = session.caller.grants
    if grants is not None and not grants.covers_channels(access, start, end):
        details = range_denied(session.caller, access, start, end, "channel")
        raise error_for_status(Status.PERMISSION_DENIED, b"%b (%b)" % (REDIS_CHANNEL_DENIED, details))


def may_subscribe(grants: Grants | None, name: bytes, kind: SubscriptionKind, databases: int) -> bool:
    """Return whether a user may subscribe to a channel or a pattern. PUBSUB reports only those."""
    if grants is None:
        return True
    if kind == SHARD_CHANNEL:
        return grants.covers_channels(KeyAccess.READS, name, name + b"\0")
    by_pattern = kind == PATTERN
    start = literal_prefix(name) if by_pattern else name
    end = prefix_end(start) if by_pattern else name + b"\0"
    if start.startswith(NOTIFICATION_PREFIX) and (watches := list(watches_for(name, databases, by_pattern=by_pattern))):
        ranges = ((each.start, each.start + b"\0" if each.end is None else each.end, each.db or 0) for each in watches)
        return all(grants.covers(KeyAccess.READS, *keys) for keys in ranges)
    return grants.covers_channels(KeyAccess.READS, start, end)


async def wait_for_links(service: NodeService) -> None:
    """Wait until no link is congested."""
    # Transports have no callback for a shrinking buffer.
    while service.should_delay_publish():  # noqa: ASYNC110
        await asyncio.sleep(BACKPRESSURE_POLL_S)


async def _wait_for_links(session: Session) -> None:
    async with session.timeout(Status.TIMEOUT):
        await wait_for_links(session.service)


async def publish(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBLISH channel message: send a message to all nodes. Return the number of receivers."""
    channel, message = arguments
    if channel in session.service.internal_channels:
        raise CommandError(f"ERR the channel {channel!r} is reserved for the nodes of the cluster; use another name")
    return await _publish(session, channel, message, sharded=False)


async def spublish(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SPUBLISH channel message: send a message to a shard channel on all nodes. Return the number of receivers."""
    if not session.command.in_exec:
        await wait_for_subscribers(session)
    across_shards.check_shard_channels(session, arguments[:1])
    return await _publish(session, arguments[0], arguments[1], sharded=True)


async def _publish(session: Session, channel: bytes, message: bytes, *, sharded: bool) -> int:
    if not session.command.in_exec:     # EXEC confirms once for all its commands
        with session.shared_deadline():
            await session.order_publish()
            await across_shards.prepare_messages(session, [(channel, sharded)])
            if session.service.should_delay_publish():      # last, because one read round releases many publishers
                await _wait_for_links(session)
    session.state.route = MessageRoute.BY_LINKS
    remote = session.command.receivers
    return send(session, channel, message, sharded) + (remote.counts[channel, sharded] if remote else 0)


def send(session: Session, channel: bytes, message: bytes, sharded: bool = False) -> int:
    """Send a message whose turn has come, and return the number of receivers. Raise CommandError if it is denied."""
    _check_permission(session, KeyAccess.WRITES, channel, channel + b"\0")
    session.service.publish(channel, message, session.state.publish_after, sharded=sharded)
    session.service.topology.publish(channel, message, sharded, to_all=sharded and across_shards.has_any_slot(session))
    local = session.clients.channels.deliver_local(channel, message, sharded)
    return local + session.clients.counts.remote_receiver_count(channel, sharded)


async def subscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SUBSCRIBE channel …."""
    return await _subscribe(session, arguments, CHANNEL)


async def psubscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PSUBSCRIBE pattern …."""
    return await _subscribe(session, arguments, PATTERN)


async def ssubscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SSUBSCRIBE channel …: subscribe to shard channels."""
    return await _subscribe(session, arguments, SHARD_CHANNEL)


def _confirmation(session: Session, word: bytes, name: bytes | None, kind: SubscriptionKind) -> Push:
    """Return the confirmation of a change. As in Redis, shard channels are counted apart from the others."""
    names = session.subscriber.names
    count = len(names[kind]) if kind == SHARD_CHANNEL else len(names[CHANNEL]) + len(names[PATTERN])
    return Push((PREFIXES[kind] + word, name, count))


async def _prepare(
    session: Session, names: Iterable[bytes], kind: SubscriptionKind
) -> dict[bytes, KeyspaceSubscription]:
    """Check permissions and start the watches that these names need. If one fails, cancel the others."""
    prepared: dict[bytes, KeyspaceSubscription] = {}
    by_pattern = kind == PATTERN
    with ExitStack() as undo:
        for number, name in enumerate(names):
            if number:      # a single subscription must not take effect late
                await pause()
            prefix = literal_prefix(name) if by_pattern else name
            if kind != SHARD_CHANNEL and prefix.startswith(NOTIFICATION_PREFIX):
                prepared[name] = KeyspaceSubscription(session, name, by_pattern=by_pattern)
                undo.callback(prepared[name].end)
                await prepared[name].watch()
            elif by_pattern:
                _check_permission(session, KeyAccess.READS, prefix, prefix_end(prefix) if prefix else b"")
            elif kind == SHARD_CHANNEL or name != tracker.CHANNEL:
                _check_permission(session, KeyAccess.READS, name, name + b"\0")
        if not session.is_open:
            mark("closed while subscribing")
            raise CommandError("ERR the connection was closed while subscribing")
        undo.pop_all()
    return prepared


def _is_for_events(session: Session, name: bytes, kind: SubscriptionKind) -> bool:
    return (kind != SHARD_CHANNEL and name in EVENT_NAMES) or session.subscriber.selects_all_events(name, kind)


async def _new_names(session: Session, names: Sequence[bytes], kind: SubscriptionKind) -> dict[bytes, None]:
    """Return the names that need `_prepare`. Raise CommandError if the subscriptions would exceed their limit."""
    new: dict[bytes, None] = {}
    subscribed = session.subscriber.names[kind]
    nbytes = session.subscriber.subscribed_bytes
    async for chunk in in_chunks(names):
        added = [name for name in dict.fromkeys(chunk) if name not in new and name not in subscribed]
        nbytes += sum(subscription_bytes(name, kind) for name in added)
        check_held(session.service.request_limits, nbytes, "subscriptions", "unsubscribe first")
        # Sentinel's events need no permission, and matter most while there is no leader.
        new |= {name: None for name in added if not _is_for_events(session, name, kind)}
    return new


async def _subscribe(session: Session, names: Sequence[bytes], kind: SubscriptionKind) -> Reply:
    subscribed = session.subscriber.names[kind]
    if kind == SHARD_CHANNEL:
        await across_shards.expect_shard_messages(session)
    if new := await _new_names(session, names, kind):
        await session.clients.script_messages.skip_old()
    prepared = await _prepare(session, new, kind)
    if kind == SHARD_CHANNEL:
        async for chunk in in_chunks(names):
            across_shards.check_shard_channels(session, [names[0], *chunk])
    start = session.clients.script_messages.starts.begin() if new else None

    def subscribe_each() -> Iterator[Reply]:
        for name in names:
            if name not in subscribed:
                subscription = prepared.pop(name, None)
                session.subscriber.subscribe(name, kind, subscription.activate() if subscription else None)
                if start is not None:
                    session.clients.channels.set_start(session.subscriber, name, kind, start)
                # Notifications, invalidations and a sentinel's events arise on this node.
                if not (subscription or name == tracker.CHANNEL or _is_for_events(session, name, kind)):
                    session.clients.channels.add_listener(session.subscriber)
            yield _confirmation(session, b"subscribe", name, kind)

    try:
        return await _confirm(session, subscribe_each(), len(names))
    finally:
        for unused in prepared.values():    # the connection was closed meanwhile
            unused.end()


async def _confirm(session: Session, changes: Iterator[Reply], count: int) -> Reply:
    """Make `count` changes to the subscriptions and confirm each. If they are many, send the confirmations in chunks.

    No message may precede the confirmation of its subscription. The server shares the changes whose reply it sends.
    """
    if count <= SMALL_STEPS:
        return ReplySequence(changes)
    held: list[Reply] = []
    while session.is_open and (chunk := ReplySequence(islice(changes, SMALL_STEPS))):
        if session.command.in_exec:
            held.append(EncodedReply(encode(chunk, session.state.protocol)))
        else:
            await _send_chunk(session, encode(chunk, session.state.protocol))
        await pause()
    return ReplySequence(held) if held else NO_REPLY


async def _send_chunk(session: Session, confirmations: bytes) -> None:
    sent = asyncio.Event()

    def send(output: bytes) -> None:
        session.connection.push(output)
        sent.set()

    session.subscriber.confirm(session.clients.counts.share(), confirmations, send, ends_command=False)
    await sent.wait()


async def unsubscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """UNSUBSCRIBE [channel …]: unsubscribe from the given channels, or from all."""
    return await _unsubscribe(session, arguments, CHANNEL)


async def punsubscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUNSUBSCRIBE [pattern …]: unsubscribe from the given patterns, or from all."""
    return await _unsubscribe(session, arguments, PATTERN)


async def sunsubscribe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SUNSUBSCRIBE [channel …]: unsubscribe from the given shard channels, or from all."""
    return await _unsubscribe(session, arguments, SHARD_CHANNEL)


async def _unsubscribe(session: Session, given: Sequence[bytes], kind: SubscriptionKind) -> Reply:
    names = given or list(session.subscriber.names[kind])

    def unsubscribe_each() -> Iterator[Reply]:
        for name in names:
            session.subscriber.unsubscribe(name, kind)
            yield _confirmation(session, b"unsubscribe", name, kind)
        if not names:
            yield _confirmation(session, b"unsubscribe", None, kind)

    return await _confirm(session, unsubscribe_each(), len(names))


async def channels(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBSUB CHANNELS [pattern]: list the channels that have a subscriber."""
    return await _list_channels(session, arguments, CHANNEL, "channels")


async def shard_channels(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBSUB SHARDCHANNELS [pattern]: list the shard channels that have a subscriber."""
    return await _list_channels(session, arguments, SHARD_CHANNEL, "shardchannels")


async def _list_channels(session: Session, arguments: Sequence[bytes], kind: SubscriptionKind, word: str) -> Reply:
    if len(arguments) > 1:
        raise CommandError(f"ERR unknown subcommand or wrong number of arguments for '{word}'. Try PUBSUB HELP.")
    names = await _visible(session, kind)
    return await matching(arguments[0], names) if arguments else names


async def _visible(session: Session, kind: SubscriptionKind) -> list[bytes]:
    await _wait_for_links(session)      # a node that has just started would leave all others out
    return await visible_names(session.clients, session.caller, kind)


async def visible_names(clients: ClientRegistry, caller: Caller, kind: SubscriptionKind) -> list[bytes]:
    """Return the distinct names on all reachable nodes that have a subscriber, and that the user may subscribe to."""
    remote = [peer.names(kind) for peer in await clients.counts.fetch()]
    found: dict[bytes, None] = {}
    for name in list(chain(clients.channels.names(kind), *remote)):
        await pause()
        if may_subscribe(caller.grants, name, kind, clients.service.config.limits.databases):
            found[name] = None
    return list(found)


async def numsub(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBSUB NUMSUB [channel …]: count the subscribers of each channel."""
    return await _count_subscribers(session, arguments, CHANNEL)


async def shard_numsub(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBSUB SHARDNUMSUB [channel …]: count the subscribers of each shard channel."""
    return await _count_subscribers(session, arguments, SHARD_CHANNEL)


async def _count_subscribers(session: Session, arguments: Sequence[bytes], kind: SubscriptionKind) -> Reply:
    await _wait_for_links(session)
    remote = await session.clients.counts.fetch()

    def subscriber_count(name: bytes) -> int:
        if not may_subscribe(session.caller.grants, name, kind, session.service.config.limits.databases):
            return 0
        return session.clients.channels.count(name, kind) + sum(peer.count(name, kind) for peer in remote)

    budget, parts = ReplyBudget(session.service.request_limits), [b"*%d\r\n" % (2 * len(arguments))]
    for start in range(0, len(arguments), SMALL_STEPS):
        await pause()
        names = arguments[start : start + SMALL_STEPS]
        parts.append(b"".join(b"$%d\r\n%b\r\n:%d\r\n" % (len(name), name, subscriber_count(name)) for name in names))
        budget.spend(len(parts[-1]))
    return EncodedReply(b"".join(parts))


async def patterns(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PUBSUB NUMPAT: count the patterns that have a subscriber."""
    return len(await _visible(session, PATTERN))


COMMANDS = (
    Command("psubscribe", -2, Spec(flags="noscript loading stale"), on_session=psubscribe, while_subscribed=True),
    with_session("publish", publish),
    Command("pubsub", -2, CONTAINER, group=True),
    Command("pubsub|channels", -2, Spec(flags="loading stale"), on_session=channels),
    Command("pubsub|numpat", 2, Spec(flags="loading stale"), on_session=patterns),
    Command("pubsub|numsub", -2, Spec(flags="loading stale"), on_session=numsub),
    Command("pubsub|shardchannels", -2, Spec(flags="loading stale"), on_session=shard_channels),
    Command("pubsub|shardnumsub", -2, Spec(flags="loading stale"), on_session=shard_numsub),
    Command("punsubscribe", -1, Spec(flags="noscript loading stale"), on_session=punsubscribe, while_subscribed=True),
    with_session("spublish", spublish),
    Command(
        "ssubscribe",
        -2,
        Spec(ALL_KEYS, "not_key", flags="noscript loading stale"),
        on_session=ssubscribe,
        while_subscribed=True,
    ),
    Command("subscribe", -2, Spec(flags="noscript loading stale"), on_session=subscribe, while_subscribed=True),
    Command(
        "sunsubscribe",
        -1,
        Spec(ALL_KEYS, "not_key", flags="noscript loading stale"),
        on_session=sunsubscribe,
        while_subscribed=True,
    ),
    Command("unsubscribe", -1, Spec(flags="noscript loading stale"), on_session=unsubscribe, while_subscribed=True),
)
