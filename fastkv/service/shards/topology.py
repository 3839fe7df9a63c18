"""Where the other shards are: what the record says, corrected by this node's polls and by theirs.

It never changes this shard's own slots.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

from fastkv.model.capabilities import capabilities_of
from fastkv.model.shard_map import MAX_SHARDS, Shard, descendants, resolve
from fastkv.node import NodeState
from fastkv.node.cluster.sites import Sites
from fastkv.service.shards.local import LocalShard
from fastkv.service.shards.remote import POLL_S, Connect, RemoteShard
from fastkv.wire.shards import ACTIVE, Description, decode_claim, encode_claim, encode_message

Spawn = Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]

CALLER_TTL_S = 3 * POLL_S
"""How long the claim in another shard's poll counts."""
MAX_CALLERS = 4 * MAX_SHARDS


class Topology:
    """The other shards. The messages that wait for them are shared, and take at most `queue_bytes` and one more."""

    def __init__(
        self, node: NodeState, sites: Sites, local: LocalShard, connect: Connect, spawn: Spawn, queue_bytes: int
    ) -> None:
        self._node, self._sites = node, sites
        self._local, self._connect, self._spawn, self._queue_bytes = local, connect, spawn, queue_bytes
        self.others: list[Shard] = []
        """In slot order. For a standby, they include its source."""
        self.nearby: list[Shard] = []
        """The same, each with only its nodes in this node's site. Clients and requests are sent to these."""
        self.remotes: dict[str, RemoteShard] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.lost_messages = 0
        self._own_claim = b""
        self._callers: dict[bytes, tuple[Shard, float]] = {}
        """The claims of the shards that poll this node and when they expire, by their encoded form."""
        self._waiters: dict[asyncio.Event, None] = {}      # ordered, so that a simulation can be repeated
        self.on_update: list[Callable[[], None]] = []
        """Called when `remotes` or their addresses may have changed."""

    def update(self) -> None:
        """Follow the record and the latest descriptions."""
        for waiter in self._waiters:
            waiter.set()
        slots = self._local.slots
        if slots is None or slots.is_restored:      # a restore for a test must not reach production
            self.stop()
            return
        record = slots.record
        polled = [each.description for each in self.remotes.values() if each.description is not None]
        claims = [each.cluster for each in polled if each.role == ACTIVE]
        claims += [*record.others, record.own, *(shard for each in polled for shard in each.shards)]
        # A source's claim after a release would leave slots without an owner. Its next description has both shards.
        claims += [each for each in self.callers if not self._answers_polls(each)]
        taken = 0 if slots.is_standby else record.own.slots
        self._own_claim = encode_claim(record.deployment, self._local.claim) if taken else b""
        self.others = resolve([each for each in claims if each.name != self._local.name], taken)[: 2 * MAX_SHARDS]
        self.nearby = [self.in_own_site(shard) for shard in self.others]
        for name in self.remotes.keys() - {each.name for each in self.others}:
            self._drop(name)
        for shard in self.nearby:
            if shard.name not in self.remotes:
                link = self._connect(shard.name, shard.addresses)
                remote = RemoteShard(link, record.deployment, self.current_claim, self.update)
                self.remotes[shard.name], self._tasks[shard.name] = remote, self._spawn(remote.run(self._count_lost))
            self.remotes[shard.name].link.addresses = self.addresses_of(shard.name)
        self._notify()

    def _notify(self) -> None:
        for callback in self.on_update:
            callback()

    def in_own_site(self, shard: Shard) -> Shard:
        """Return a shard with only its nodes in this node's site."""
        return shard.within([self._sites.own])

    def _answers_polls(self, claim: Shard) -> bool:
        remote = self.remotes.get(claim.name)
        found = None if remote is None else remote.current
        return found is not None and not set(found.cluster.addresses).isdisjoint(claim.addresses)

    def note_caller(self, encoded: bytes, *, has_news: bool = False) -> None:
        """Learn from a poll, which may come from a shard that was split off while this one was down.

        With `has_news`, poll the caller's shard immediately. Raises ValueError if the claim is invalid.
        """
        now, slots = time.monotonic(), self._local.slots
        if encoded in self._callers:
            claim = self._callers[encoded][0]
            self._callers[encoded] = claim, now + CALLER_TTL_S
        else:
            deployment, claim = decode_claim(encoded)
            self._callers = {key: each for key, each in self._callers.items() if each[1] > now}
            if slots is None or slots.record.deployment != deployment or len(self._callers) >= MAX_CALLERS:
                return
            self._callers[encoded] = claim, now + CALLER_TTL_S
            self.update()
        if has_news and claim.name in self.remotes:
            self.remotes[claim.name].poll_now()

    @property
    def has_polled(self) -> bool:
        """Whether each other shard has had the chance to correct the record, whose primaries are outdated."""
        return all(remote.is_polled for remote in self.remotes.values())

    @property
    def callers(self) -> list[Shard]:
        """The claims of the shards that poll this node."""
        now = time.monotonic()
        return [claim for claim, expires_at in self._callers.values() if expires_at > now]

    @property
    def descendants(self) -> list[Shard]:
        """The newest known claim of each shard that was split off this one, even if this one has those slots too."""
        if self._local.slots is None or self._local.role != ACTIVE:
            return []
        claims = [*self.callers, *self.others]
        claims += [shard for each in self.current.values() for shard in (*each.shards, *each.conflicting)]
        return resolve(descendants(self._local.name, claims))

    @property
    def successors(self) -> list[Shard]:
        """The descendants that have slots of this shard, which must have gone back to before their split."""
        own = self._local.claim
        return [each for each in self.descendants if each.slots & own.slots and each.epoch > own.epoch]

    def addresses_of(self, name: str) -> list[str]:
        """Return the addresses of another shard. The record's may be newer than those of its last response."""
        recorded = (self._local.slots.record.own, *self._local.slots.record.others) if self._local.slots else ()
        claims = [each for each in (*self.others, *recorded) if each.name == name]
        known = Shard(name, nodes=tuple(node for each in claims for node in each.nodes))
        return list(dict.fromkeys(self.in_own_site(known).addresses))

    def current_claim(self) -> bytes:
        """Return this shard's claim. A node without a leader sends none, because it may have missed a split."""
        return self._own_claim if self._node.leader else b""

    @property
    def current(self) -> dict[str, Description]:
        """The descriptions of the shards that respond, by name."""
        return {name: found for name, remote in self.remotes.items() if (found := remote.current) is not None}

    async def wait_for_news(self, timeout_s: float) -> None:
        """Wait until the record or a description has changed, but no longer than this."""
        waiter = asyncio.Event()
        timer = asyncio.get_running_loop().call_later(timeout_s, waiter.set)
        self._waiters[waiter] = None
        try:
            await waiter.wait()
        finally:
            del self._waiters[waiter]
            timer.cancel()

    @property
    def relays_shard_channels(self) -> bool:
        """Whether this shard, and each that has responded, can pass on the messages of shard channels."""
        found = [each.description for each in self.remotes.values() if each.description is not None]
        others = (capabilities_of(each.protocol_version) for each in found)
        return all(each.relayed_shard_channels for each in (self._node.capabilities, *others))

    def publish(self, channel: bytes, message: bytes, sharded: bool, *, to_all: bool = False) -> None:
        """Relay a message to the other shards. That of a shard channel goes to those that listen, unless `to_all`."""
        encoded = b""
        for remote in self.remotes.values():
            if sharded and not to_all and not (remote.is_listening and self.relays_shard_channels):
                remote.note_withheld()
            elif remote.queued_bytes < self._queue_bytes and not remote.problem:
                remote.publish(encoded := encoded or encode_message(channel, message, sharded))
            else:
                self._count_lost(1)
                remote.note_missed()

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
        self.others = self.nearby = []
        for name in list(self.remotes):
            self._drop(name)
        self._notify()
