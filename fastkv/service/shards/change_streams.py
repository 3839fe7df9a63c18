"""Follows the changes of the other shards' keys, while this node has clients that need them.

Each shard has one stream of `Ask.CHANGES` requests, which all clients share. It continues on any node of the shard, so
only a shard that stays down, or whose history no longer reaches back, leaves a gap. A shard that is split off is
followed from its takeover.
"""

import asyncio
import time
from collections.abc import Sequence
from contextlib import closing
from itertools import batched
from typing import Protocol

from fastkv.errors import FastKVError, OutOfHistory, RequestError, Unavailable, Unsupported
from fastkv.service.requests.slices import SMALL_STEPS, pause
from fastkv.service.shards.remote import Connect, Link
from fastkv.service.shards.topology import Spawn, Topology
from fastkv.wire.shards import CHANGES_WAIT_S, Ask, Changes, KeyChange, is_unknown_ask

RETRY_S = 0.05
STALE_AFTER_S = 3 * CHANGES_WAIT_S
TOO_OLD = "its node runs release 0.6, which does not report changes; upgrade it, or use the cluster port of each shard"


class ChangeListener(Protocol):
    """Receives the changes of the other shards."""

    def on_changes(self, shard: str, changes: Sequence[KeyChange]) -> None:
        """Handle the next changes of a shard."""

    def on_gap(self, reason: str) -> None:
        """Handle the loss of changes. A stream that starts at its shard's current revision reports one too."""

    def on_slots_changed(self) -> None:
        """Handle a shard that has gained or lost slots."""


class _Stream:
    """The changes of one shard. If it is new, `sources` are the streams that may have earlier changes of its keys."""

    def __init__(
        self, name: str, link: Link, listeners: dict[ChangeListener, None], sources: list[_Stream] | None
    ) -> None:
        self.name, self.link, self._listeners, self._sources = name, link, listeners, sources
        self.revision: int | None = None
        """All changes up to this one have been passed on. None before the start, and after a gap."""
        self._slots_revision = 0
        self.responded_at = time.monotonic()
        self.has_tried = asyncio.Event()
        self.is_closed = False

    async def run(self, down_s: float) -> None:
        """Follow the shard until cancelled. Report a gap if requests keep failing for `down_s`."""
        delay_s, failed_at = RETRY_S, 0.0
        with closing(self.link):
            while True:
                try:
                    await (self._start() if self.revision is None else self._advance(self.revision))
                    self.responded_at, delay_s, failed_at = time.monotonic(), RETRY_S, 0.0
                    self.has_tried.set()
                except (FastKVError, ValueError) as error:
                    self.has_tried.set()
                    failed_at = failed_at or time.monotonic()
                    # Another node may have a longer history, so even that error is retried twice.
                    is_lost = isinstance(error, OutOfHistory) and delay_s > 2 * RETRY_S
                    if is_lost or not isinstance(error, FastKVError) or time.monotonic() - failed_at > down_s:
                        self.give_up(str(error))
                    await asyncio.sleep(delay_s)
                    delay_s = min(2 * delay_s, CHANGES_WAIT_S)

    def give_up(self, reason: str) -> None:
        """Report a gap, unless that has been done. The stream then starts again at the current revision."""
        if self.revision is not None or self._sources is not None:
            self.revision = self._sources = None
            self._report_gap(reason)

    def _report_gap(self, reason: str) -> None:
        for listener in list(self._listeners):
            listener.on_gap(f"changes of shard {self.name} are missing: {reason}")

    async def _request(self, body: bytes) -> Changes:
        try:
            return Changes.decode(await self.link.request(Ask.CHANGES, body))
        except ValueError as error:
            raise Unavailable(str(error)) from None
        except RequestError as error:
            if is_unknown_ask(str(error)):
                raise Unsupported(TOO_OLD) from None
            raise

    async def locate(self) -> Changes:
        """Return the shard's current revisions. A stream that has nowhere to resume starts there."""
        found = await self._request(b"")
        if self.revision is None and self._sources is None:
            self.revision, self._slots_revision, self.responded_at = *found[:2], time.monotonic()
            self._report_gap("its stream has started again")
        return found

    async def _start(self) -> None:
        takeover = (await self.locate()).slots_revision
        if self._sources is not None:
            for source in self._sources:
                await source.catch_up()
            self.revision, self._slots_revision, self._sources = takeover, takeover, None

    async def catch_up(self) -> None:
        """Wait until the changes that the shard has now have been passed on, or are reported as missing."""
        target = 0 if self.is_closed else (await self.locate()).revision
        while self.revision is not None and self.revision < target and not self.is_closed:  # noqa: ASYNC110
            await asyncio.sleep(RETRY_S)

    async def _advance(self, after: int) -> None:
        found = await self._request(after.to_bytes(8, "little"))
        for chunk in batched(found.changes(), SMALL_STEPS, strict=False):
            for listener in list(self._listeners):
                listener.on_changes(self.name, chunk)
            await pause()
        self.revision = found.revision
        if found.slots_revision > self._slots_revision:
            self._slots_revision = found.slots_revision
            for listener in list(self._listeners):
                listener.on_slots_changed()


class ChangeStreams:
    """The streams of all other shards. They exist only while there is a listener."""

    def __init__(self, topology: Topology, connect: Connect, spawn: Spawn, down_s: float) -> None:
        self._topology, self._connect, self._spawn, self._down_s = topology, connect, spawn, down_s
        self._listeners: dict[ChangeListener, None] = {}
        self._streams: dict[str, tuple[_Stream, asyncio.Task[None]]] = {}
        self._knows_all = False
        """Whether this node has learned of the splits that it missed while down, so that any further shard is new."""
        topology.on_update.append(lambda: self._update(are_new=self._knows_all))

    def add(self, listener: ChangeListener) -> None:
        """Start to report changes to a listener, unless it receives them already."""
        self._listeners[listener] = None
        self._knows_all |= self._topology.has_polled
        self._update(are_new=False)

    def remove(self, listener: ChangeListener) -> None:
        """Stop reporting changes to a listener, if it receives them."""
        self._listeners.pop(listener, None)
        self._update(are_new=False)

    def _update(self, *, are_new: bool) -> None:
        names = list(self._topology.remotes) if self._listeners else []
        for name in [name for name in self._streams if name not in names]:
            stream, task = self._streams.pop(name)
            task.cancel()
            stream.is_closed = True
            stream.has_tried.set()
            if stream.revision is not None:     # the standby of a cancelled split has had no changes
                stream.give_up("this node no longer counts it as a shard")
        sources = self._all if are_new else None
        for name in names:
            if name not in self._streams:
                # A timeout closes a link, so that of `RemoteShard` would lose the messages that it relays.
                stream = _Stream(name, self._connect(name, []), self._listeners, sources)
                self._streams[name] = stream, self._spawn(stream.run(self._down_s))
            self._streams[name][0].link.addresses = self._topology.addresses_of(name)

    @property
    def _all(self) -> list[_Stream]:
        return [stream for stream, _ in self._streams.values()]

    @property
    def is_stale(self) -> bool:
        """Whether a shard may have changes that are not about to be reported."""
        oldest = time.monotonic() - STALE_AFTER_S
        return any(stream.responded_at < oldest for stream in self._all)

    async def wait_until_started(self) -> None:
        """Wait until each stream has started, or has failed to."""
        for stream in self._all:
            await stream.has_tried.wait()

    async def current_revisions(self, timeout_s: float) -> dict[str, int]:
        """Return each shard's revision. All later changes are reported. Raise FastKVError, which names a shard."""
        deadline = time.monotonic() + timeout_s
        while not self._topology.has_polled and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(RETRY_S)
        self._knows_all = True
        return {stream.name: await self._current_revision(stream, deadline) for stream in self._all}

    async def _current_revision(self, stream: _Stream, deadline: float) -> int:
        while not stream.is_closed:
            try:
                async with asyncio.timeout(deadline - time.monotonic()):
                    return (await stream.locate()).revision
            except (FastKVError, TimeoutError) as error:
                if time.monotonic() + 4 * RETRY_S > deadline:
                    kind = Unsupported if isinstance(error, Unsupported) else Unavailable
                    raise kind(f"shard {stream.name} is unavailable: {str(error) or 'timed out'}") from None
            await asyncio.sleep(2 * RETRY_S)
        return 0
