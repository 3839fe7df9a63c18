"""Asks the other shards how many subscribers would receive a message, on the links that relay it."""

import asyncio
import time
from collections.abc import Collection

from fastkv.errors import FastKVError, Timeout, Unavailable
from fastkv.model.shard_map import Shard
from fastkv.service.requests.slices import SMALL_STEPS
from fastkv.service.shards.remote import BATCH_BYTES
from fastkv.service.shards.topology import Spawn, Topology
from fastkv.wire.resp import parse_reply
from fastkv.wire.shards import CHANNEL_MARK, SHARD_CHANNEL_MARK, Ask, Part, encode_part, is_unknown_ask

RETRY_S = 0.05
OLD_RELEASE_S = 1.0
"""How long a shard is not asked after a node of release 0.6 has refused, because each refusal ends the connection."""

Channel = tuple[bytes, bool]
"""A name, and whether it is that of a shard channel."""


class Receivers:
    """Has one request to each shard in flight. The publishers that arrive meanwhile share the next."""

    def __init__(self, topology: Topology, spawn: Spawn) -> None:
        self._topology, self._spawn = topology, spawn
        self._waiting: dict[Channel, asyncio.Future[int | FastKVError]] = {}
        self._is_running = False
        self._old_until: dict[str, float] = {}

    async def count(self, channels: Collection[Channel], timeout_s: float) -> dict[Channel, int]:
        """Return the receivers of each channel. Raise FastKVError, which names the shard, if one does not respond."""
        if not self._topology.others:
            return dict.fromkeys(channels, 0)
        loop, counts = asyncio.get_running_loop(), {}
        futures = {each: self._waiting.setdefault(each, loop.create_future()) for each in channels}
        if not self._is_running:
            self._is_running = True
            self._spawn(self._run(timeout_s))
        for channel, future in futures.items():
            if isinstance(result := await asyncio.shield(future), FastKVError):
                raise type(result)(str(result))
            counts[channel] = result
        return counts

    async def _run(self, timeout_s: float) -> None:
        try:
            while self._waiting:
                await self._count_batch(timeout_s)
        finally:
            self._is_running = False

    async def _count_batch(self, timeout_s: float) -> None:
        words, nbytes, batch = list[bytes](), 0, list[Channel]()
        for name, sharded in self._waiting:
            if words and (len(words) == SMALL_STEPS or nbytes + len(name) > BATCH_BYTES):
                break
            words.append((SHARD_CHANNEL_MARK if sharded else CHANNEL_MARK) + name)
            batch.append((name, sharded))
            nbytes += len(name)
        futures = [self._waiting.pop(channel) for channel in batch]
        request, deadline = encode_part(Part.RECEIVERS, words), asyncio.get_running_loop().time() + timeout_s
        answers: dict[str, list[int]] = {}
        results: list[int | FastKVError]
        try:
            while missing := [shard for shard in self._topology.others if shard.name not in answers]:
                await asyncio.gather(*(self._ask(shard, request, deadline, answers) for shard in missing))
            results = [sum(counts[index] for counts in answers.values() if counts) for index in range(len(batch))]
        except FastKVError as error:
            results = [error] * len(batch)
        for future, result in zip(futures, results, strict=True):
            future.set_result(result)

    async def _ask(self, shard: Shard, request: bytes, deadline: float, answers: dict[str, list[int]]) -> None:
        """Add a shard's counts to `answers`, unless it has to be asked again."""
        name, remote = shard.name, self._topology.remotes.get(shard.name)
        if remote is None or time.monotonic() < self._old_until.get(name, 0):
            answers[name] = []
            return
        if remote.problem:      # the message would be dropped
            raise Unavailable(f"shard {name} is unreachable: {remote.problem}")
        try:
            async with asyncio.timeout_at(deadline):
                epoch, *counts = parse_reply(await remote.link.request(Ask.REDIS_COMMAND, request))
        except TimeoutError:
            raise Timeout(f"timed out waiting for shard {name}") from None
        except Unavailable:
            await asyncio.sleep(RETRY_S)
        except FastKVError as error:
            if not is_unknown_ask(str(error)):
                raise type(error)(f"shard {name}: {error}") from None
            # It still delivers messages, and PUBLISH must keep working during a rolling upgrade.
            self._old_until[name] = time.monotonic() + OLD_RELEASE_S
        else:
            if epoch <= shard.epoch:
                answers[name] = counts
            else:       # it may have split, and this node would not relay to the new shard yet
                remote.poll_now()
                await self._topology.wait_for_news(RETRY_S)
