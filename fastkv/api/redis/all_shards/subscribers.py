"""PUBSUB on all shards. Each reports the subscribers of its own nodes."""

from collections.abc import Sequence

from fastkv.api.redis.all_shards import gather
from fastkv.api.redis.commands.arguments import encode_array
from fastkv.api.redis.replies import Reply
from fastkv.api.redis.session import Session
from fastkv.service.requests.slices import in_chunks
from fastkv.wire.shards import Part


async def _distinct(lists: list[list[bytes]]) -> list[bytes]:
    found: dict[bytes, None] = {}
    for names in lists:
        async for chunk in in_chunks(names):
            found |= dict.fromkeys(chunk)
    return list(found)


async def list_channels(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """List the channels that have a subscriber on any shard."""
    return await encode_array(session, await _distinct(await gather.read_values(session, Part.COMMAND, words, 0, here)))


async def count_patterns(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """Count the patterns. One that has subscribers on several shards counts once."""
    return len(await _distinct(await gather.read_values(session, Part.PATTERNS)))


async def count_subscribers(session: Session, words: Sequence[bytes], here: gather.Here) -> Reply:
    """Add up the subscribers of each channel. In each reply, names and counts alternate."""
    replies = await gather.read_values(session, Part.COMMAND, words, 0, here)

    def cell(index: int) -> Reply:
        merged: Reply = sum(reply[index] for reply in replies) if index % 2 else replies[0][index]
        return merged

    return await encode_array(session, range(len(replies[0])), cell)
