"""Where the other shards are: what the record says, corrected by polls. It never changes this shard's own slots."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import Connect, RemoteShard
from fastkv.shard_map import MAX_SHARDS, Shard, resolve
from fastkv.wire.shards import ACTIVE, encode_message

Spawn = Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]


class Topology:
    """The other shards. The messages that wait for them are shared, and take at most `queue_bytes` and one more."""

    def __init__(self, local: LocalShard, connect: Connect, spawn: Spawn, queue_bytes: int) -> None:
        self._local, self._connect, self._spawn, self._queue_bytes = local, connect, spawn, queue_bytes
        self.others: list[Shard] = []
        """In slot order. For a standby, they include its source."""
        self.remotes: dict[str, RemoteShard] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.lost_messages = 0

    def update(self) -> None:
        """Follow the record and the latest descriptions."""
        slots = self._local.slots
        if slots is None or slots.is_restored:      # a restore for a test must not reach production
            self.stop()
            return
        record = slots.record
        polled = [each.description for each in self.remotes.values() if each.description is not None]
        claims = [each.cluster for each in polled if each.role == ACTIVE]
        claims += [*record.others, record.own, *(shard for each in polled for shard in each.shards)]
        taken = 0 if slots.is_standby else record.own.slots
        self.others = resolve([each for each in claims if each.name != self._local.name], taken)[: 2 * MAX_SHARDS]
        for name in self.remotes.keys() - {each.name for each in self.others}:
            self._drop(name)
        for shard in self.others:
            if shard.name not in self.remotes:
                remote = RemoteShard(self._connect(shard.name, shard.addresses), record.deployment, self.update)
                self.remotes[shard.name], self._tasks[shard.name] = remote, self._spawn(remote.run(self._count_lost))
            self.remotes[shard.name].link.addresses = shard.addresses

    def publish(self, channel: bytes, message: bytes) -> None:
        """Relay a message to the other shards."""
        encoded = encode_message(channel, message) if self.remotes else b""
        for remote in self.remotes.values():
            if remote.queued_bytes < self._queue_bytes and not remote.problem:
                remote.publish(encoded)
            else:
                self._count_lost(1)

    @property
    def is_congested(self) -> bool:
        """Whether publishers should wait for a shard that is working off their messages."""
        return any(each.queued_bytes > self._queue_bytes // 4 and each.is_responding for each in self.remotes.values())

    def _count_lost(self, count: int) -> None:
        self.lost_messages += count

    def _drop(self, name: str) -> None:
        self._tasks.pop(name).cancel()
        del self.remotes[name]

    def stop(self) -> None:
        """Stop polling and relaying."""
        self.others = []
        for name in list(self.remotes):
            self._drop(name)
