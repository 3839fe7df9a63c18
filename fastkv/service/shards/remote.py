"""Another shard: this node polls its description, and relays published messages to it."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Protocol

from fastkv.errors import FastKVError, Unavailable, WrongCluster
from fastkv.wire.shards import RESTORED, SITES_WAIT_S, Ask, Description, decode_sites

POLL_S = 0.5
TIMEOUT_S = 2.0
UNREACHABLE_AFTER_S = 3.0
BATCH_BYTES = 64 << 10
MESSAGE_OVERHEAD_BYTES = 64


class Link(Protocol):
    """A connection to any node of a cluster."""

    addresses: list[str]

    async def request(self, ask: Ask, body: bytes = b"", timeout_s: float = TIMEOUT_S) -> bytes:
        """Send a SHARD request once, and return the response. Raise FastKVError, and use another node next time."""

    def retire(self) -> None:
        """Use another node next time, but let the requests in flight finish."""

    def close(self) -> None:
        """Disconnect. The next request goes to another node."""


Connect = Callable[[str, list[str]], Link]
"""Returns a link to the cluster with this name, or with any if the name is empty, and these addresses."""


async def lacking_sites(link: Link, found: Description) -> list[str]:
    """Return the sites whose promotion would undo what a cluster has described. Raise FastKVError or ValueError."""
    if not found.has_other_sites:
        return []
    return decode_sites(await link.request(Ask.LACKING_SITES, timeout_s=SITES_WAIT_S + TIMEOUT_S))


class RemoteShard:
    """One other shard. Polls carry what `own_claim` returns. `on_news` is called when its description has changed."""

    def __init__(
        self, link: Link, deployment: str, own_claim: Callable[[], bytes], on_news: Callable[[], None]
    ) -> None:
        self.link, self._deployment, self._on_news = link, deployment, on_news
        self._own_claim = own_claim
        self.description: Description | None = None
        self._body, self._failure, self._responded_at = b"", "", time.monotonic()
        self._messages: deque[bytes] = deque()
        self._has_messages = asyncio.Event()
        self.queued_bytes = 0
        self.is_polled = False
        """Whether the shard has answered a poll, or has had the chance."""
        self._is_due = asyncio.Event()
        self._is_unavailable = False
        self._missed_ns = 0
        """When a message for the shard was last lost."""
        self._reported_ns = 0
        """The same, as far as the shard knows."""
        self._withheld_ns = 0
        """When a shard channel's message was last withheld without a current description."""

    @property
    def problem(self) -> str:
        """Why the shard counts as unreachable; empty if it does not."""
        return self._failure if time.monotonic() - self._responded_at > UNREACHABLE_AFTER_S else ""

    @property
    def is_down(self) -> bool:
        """Whether it is unreachable because it does not respond or has no majority. One that refuses a login is up."""
        return bool(self.problem) and self._is_unavailable

    @property
    def is_responding(self) -> bool:
        """Whether the last poll has succeeded."""
        return not self._failure

    @property
    def current(self) -> Description | None:
        """The description, if the last poll has succeeded."""
        return self.description if self.is_responding else None

    @property
    def is_listening(self) -> bool:
        """Whether the shard needs the messages of all shard channels."""
        return self.description is not None and self.description.cluster.name in self.description.listening_shards

    async def run(self, on_lost: Callable[[int], object]) -> None:
        """Poll and relay until cancelled. `on_lost` receives the number of messages that may not have arrived."""
        try:
            await asyncio.gather(self._poll(), self._relay(on_lost))
        finally:
            self.link.close()

    async def _poll(self) -> None:
        while True:
            was_responding = self.is_responding
            self._is_due.clear()
            try:
                self._accept(await self.link.request(Ask.DESCRIPTION, self._own_claim()))
                self._failure, self._responded_at = "", time.monotonic()
                if self.is_listening:
                    self._missed_ns = max(self._missed_ns, self._withheld_ns)
                self._withheld_ns = 0
            except (FastKVError, ValueError) as error:
                self._failure = str(error)
                self._is_unavailable = isinstance(error, Unavailable)
                self.link.retire()      # a relayed message that fails makes the shard disconnect its subscribers
            if self.is_responding and self._missed_ns != self._reported_ns:
                self._has_messages.set()
            if self.is_responding or not was_responding:       # a first failure may concern only one node
                self.is_polled = True
                timer = asyncio.get_running_loop().call_later(POLL_S, self.poll_now)
                await self._is_due.wait()
                timer.cancel()

    def poll_now(self) -> None:
        """Poll without waiting for the interval."""
        self._is_due.set()

    def _accept(self, body: bytes) -> None:
        if body == self._body:
            return
        found = Description.decode(body)
        if found.record is None or found.record.deployment != self._deployment or found.role == RESTORED:
            raise WrongCluster("it is not initialized as one of these shards; run `fastkv shard init` with all of them")
        if len(found.offline) == len(found.cluster.nodes):
            raise Unavailable("it has no majority")
        self._body, self.description = body, found
        self._on_news()

    def publish(self, encoded: bytes) -> None:
        """Queue a message. It is sent at most once."""
        self._messages.append(encoded)
        self.queued_bytes += len(encoded) + MESSAGE_OVERHEAD_BYTES
        self._has_messages.set()

    def note_withheld(self) -> None:
        """Record that a shard channel's message is not relayed. The shard may have begun to listen unnoticed."""
        if self.current is None:
            self._withheld_ns = time.monotonic_ns()

    def note_missed(self) -> None:
        """Record that a message may not reach the shard, which must then disconnect its subscribers."""
        self._missed_ns = time.monotonic_ns()

    async def _report_gap(self) -> None:
        missed_ns = self._missed_ns
        try:
            await self.link.request(Ask.MISSED, (time.monotonic_ns() - missed_ns).to_bytes(8, "little"))
        except FastKVError:
            return      # the next batch or poll tries again
        self._reported_ns = missed_ns

    async def _relay(self, on_lost: Callable[[int], object]) -> None:
        messages = self._messages
        while await self._has_messages.wait():
            if self._missed_ns != self._reported_ns:
                await self._report_gap()
            if not messages:
                self._has_messages.clear()
                continue
            batch = [messages.popleft()]
            nbytes = len(batch[0]) + MESSAGE_OVERHEAD_BYTES
            while messages and nbytes + len(messages[0]) <= BATCH_BYTES:
                batch.append(messages.popleft())
                nbytes += len(batch[-1]) + MESSAGE_OVERHEAD_BYTES
            try:
                await self.link.request(Ask.PUBLISH, b"".join(batch))
            except FastKVError:
                on_lost(len(batch))
                self.note_missed()
            self.queued_bytes -= nbytes
            if not messages:
                self._has_messages.clear()
