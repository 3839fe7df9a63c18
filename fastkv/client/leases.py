"""Leases: a time to live that many keys share, and that somebody keeps alive."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine
from types import TracebackType
from typing import Any, Protocol, Self, SupportsIndex

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import error_from_reply
from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.retry import RetryState
from fastkv.client.transaction import lease_id, ttl_to_ms
from fastkv.codec import Kind, LeaseOp, Opcode, Status, encode_command
from fastkv.errors import LeaseNotFound
from fastkv.wire.client import decode_write_result
from fastkv.wire.transactions import encode_lease_argument
from fastkv.wire.watches import Leases, decode_leases


class Lease:
    """A lease that is kept alive in an `async with` block, and ends with it. Made by `AsyncClient.lease`.

    Writes take it as `lease=`. It is lost if the cluster cannot be reached for most of its time, if the process is
    paused for so long, or if somebody revokes it. Then its keys end, and the block ends with LeaseNotFound.
    """

    def __init__(self, store: RecipeClient, ttl: float) -> None:
        ttl_to_ms(ttl)
        self._store = store
        self._ttl_s = ttl
        self._keeper: LeaseKeeper | None = None
        self._ended = False
        self._changed = asyncio.Event()

    @property
    def id(self) -> int:
        """The lease's number, by which others can find it."""
        if self._keeper is None:
            raise RuntimeError("the lease has no ID yet: it is granted when its `with` block is entered")
        return self._keeper.id

    def __index__(self) -> int:
        return self.id

    @property
    def left(self) -> float:
        """For how many seconds its keys are there unless it is revoked; 0 once it is lost, or has ended."""
        return 0.0 if self._keeper is None or self._ended else self._keeper.left_s

    def check(self) -> None:
        """LeaseNotFound if it is lost, or has ended."""
        if not self.left:
            raise LeaseNotFound(f"lease {self.id} has expired or was revoked")

    async def lost(self) -> None:
        """Wait until it is lost, or has ended."""
        while left_s := self.left:
            self._changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self._changed.wait()

    async def __aenter__(self) -> Self:
        if self._keeper is not None:
            raise RuntimeError("this lease was already used in a `with` block: create a new one")
        self._keeper = await LeaseKeeper.grant(self._store, self._ttl_s)
        self._keeper.on_change = self._changed.set
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._keeper is not None
        lasted = await self._keeper.end()
        self._ended = True
        self._changed.set()
        if not lasted and error is None:
            raise LeaseNotFound(f"lease {self.id} was lost before the end of its block; its keys expire with it")


class Writer(Protocol):
    """What `AsyncClient` does requests with."""

    _cluster: Cluster

    def _write(
        self,
        opcode: int,
        kind: int,
        key: bytes,
        value: bytes,
        compare: int | None,
        timeout_s: float | None,
        lease: int | None = None,
    ) -> Coroutine[Any, Any, Reply]: ...


class LeaseMixin:
    """The part of `AsyncClient` that is about leases."""

    def lease(self: RecipeClient, ttl: float) -> Lease:
        """A lease of `ttl` seconds, kept alive in the background: `async with kv.lease(10) as lease:`."""
        return Lease(self, ttl)

    async def grant(self: Writer, ttl: float, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Grant a lease of `ttl` seconds, and return its id. It ends, with its keys, unless it is kept alive."""
        return int.from_bytes(await _write_lease_op(self, LeaseOp.GRANT, 0, ttl_to_ms(ttl), timeout), "little")

    async def keep_alive(
        self: Writer, lease: SupportsIndex, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> float:
        """Let a lease begin anew, and return for how many seconds. LeaseNotFound if it has ended."""
        # Twice is the same as once, so it needs no session. And it takes no turn: the lease could end while it waits.
        command = encode_command(Kind.ENTRY_LEASE, b"", encode_lease_argument(LeaseOp.KEEP_ALIVE, lease_id(lease)))
        retry = RetryState(writes=True, idempotent=True)
        reply = await self._cluster.request_with_retries(self._cluster.deadline(timeout), Opcode.LEASE, command, retry)
        return int.from_bytes(_payload(reply), "little") / 1000

    async def revoke(self: Writer, lease: SupportsIndex, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """End a lease, and its keys. LeaseNotFound if it has ended already."""
        await _write_lease_op(self, LeaseOp.REVOKE, lease_id(lease), 0, timeout)

    async def leases(
        self: Writer, lease: SupportsIndex = 0, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> Leases:
        """All leases, or one with its keys, and how long each has left."""
        body = lease_id(lease).to_bytes(8, "little")
        reply = await self._cluster.request(Opcode.LEASES, body, writes=False, timeout_s=timeout)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return decode_leases(reply.body)


async def _write_lease_op(writer: Writer, op: int, lease: int, ttl_ms: int, timeout_s: float | None) -> bytes:
    term = encode_lease_argument(op, lease, ttl_ms)
    return _payload(await writer._write(Opcode.LEASE, Kind.ENTRY_LEASE, b"", term, None, timeout_s))


def _payload(reply: Reply) -> bytes:
    if reply.status != Status.OK:
        raise error_from_reply(reply)
    return decode_write_result(reply.body)[1]
