"""What publishers and subscribers on the ordinary port of a shard need from the other shards.

PUBLISH counts their receivers before it sends, so a shard that is down fails it with nothing done.

Shard channels have no slot on this port. A subscriber stays on its node, and SPUBLISH is relayed like PUBLISH. The
cluster port and scripts still publish on the slot's shard, which relays only to shards that have had such a subscriber.
"""

from collections.abc import Collection

from fastkv._core.codes import Status
from fastkv.api.redis.errors import command_timeout_s, error_for_failure
from fastkv.api.redis.replies import CommandError
from fastkv.api.redis.session import RemoteReceivers, Session
from fastkv.api.redis.topology.slots import check_slot
from fastkv.errors import FastKVError
from fastkv.service.shards.receivers import Channel

NOT_UPGRADED = "NOTDONE shard channels of other shards need protocol version 12 on all shards; finish the upgrade"


def has_any_slot(session: Session) -> bool:
    """Return whether a session may use the shard channels of all slots."""
    return session.spans_shards and session.service.topology.relays_shard_channels


def check_shard_channels(session: Session, names: Collection[bytes]) -> None:
    """Raise CommandError unless a session may use these shard channels together."""
    slots = session.service.local_shard.slots
    if slots is None or not session.spans_shards:
        check_slot(session, names)
    elif not has_any_slot(session) and not all(map(slots.serves, names)):
        raise CommandError(NOT_UPGRADED, Status.UNSUPPORTED.name)


async def expect_shard_messages(session: Session) -> None:
    """Wait until the other shards relay their shard channels to this one, if a session's subscriptions need that."""
    if session.spans_shards:
        await session.service.listening.begin()
    elif not session.info.is_for_one_shard:     # the subscription may outlast `fastkv shard init`
        session.service.listening.note_subscriber()


async def prepare_messages(session: Session, channels: Collection[Channel]) -> None:
    """Count the channels' receivers on other shards, and confirm the permissions. Raise CommandError if that fails.

    Both also hold for the PUBLISH commands that follow and have already arrived, so a pipeline shares them.
    """
    connection, command = session.connection, session.command
    if not channels or not session.spans_shards:
        await session.confirm_permissions()
        return
    known = command.earlier_receivers
    if known and known.arrived_bytes >= connection.command_bytes and all(each in known.counts for each in channels):
        counts, arrived_bytes = known.counts, known.arrived_bytes - connection.command_bytes
    else:
        arrived_bytes = int(connection.io_state["qbuf"])
        try:
            counts = await session.service.remote_receivers.count(channels, command_timeout_s(session.service.config))
        except FastKVError as error:
            raise error_for_failure(error) from None
        await session.confirm_permissions()
    is_followed = (connection.next_command or b"").lower() in (b"publish", b"spublish")
    command.receivers = RemoteReceivers(counts, arrived_bytes if is_followed else 0)
