"""Leases: a renewable TTL that many keys can share."""

import asyncio
import contextlib
from collections.abc import Coroutine
from types import TracebackType
from typing import Any, Protocol, Self, SupportsIndex

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import error_from_reply, seconds
from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lease import LeaseKeeper
from fastkv.client.results import Duration
from fastkv.client.transaction import lease_id, ttl_to_ms
from fastkv.codec import Kind, LeaseOp, Opcode, Status, encode_command
from fastkv.errors import LeaseNotFound
from fastkv.wire.client import decode_write_result
from fastkv.wire.transactions import encode_lease_argument
from fastkv.wire.watches import Leases, decode_leases


class Lease:
    """A lease that is granted, renewed and revoked by an `async with` block. Created by `AsyncClient.lease`.

    Pass it to writes as `lease=`. The lease is lost if the cluster is unreachable or the process is paused for most of
    its TTL, or if it is revoked. Its keys are then deleted, and leaving the block raises LeaseNotFound.
    """

    def __init__(self, store: RecipeClient, ttl: Duration) -> None:
        ttl_to_ms(ttl)
        self._store = store
        self._ttl_s = seconds(ttl)
        self._keeper: LeaseKeeper | None = None
        self._ended = False
        self._changed = asyncio.Event()

    @property
    def id(self) -> int:
        """The lease ID. Raises RuntimeError before the block is entered."""
        if self._keeper is None:
            raise RuntimeError("the lease has no ID yet: it is granted when its `with` block is entered")
        return self._keeper.id

    def __index__(self) -> int:
        return self.id

    @property
    def left(self) -> float:
        """The seconds for which the keys cannot expire, though they can be revoked; 0 once lost or ended."""
        return 0.0 if self._keeper is None or self._ended else self._keeper.left_s

    def check(self) -> None:
        """Check that the lease is still valid, without contacting the cluster.

        Raises:
            LeaseNotFound: The lease is lost, or its block has ended.

        Example:
            lease.check()
        """
        if not self.left:
            raise LeaseNotFound(f"lease {self.id} has expired or was revoked")

    async def lost(self) -> None:
        """Wait until the lease is lost or its block ends.

        Example:
            async with kv.lease(10) as lease:
                await kv.put("workers/host-1", "up", lease=lease)
                await lease.lost()
        """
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
    """The internals of `AsyncClient` that the lease methods use."""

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
    """The lease methods of `AsyncClient`."""

    def lease(self: RecipeClient, ttl: Duration) -> Lease:
        """Create a lease that is renewed in the background for the duration of an `async with` block.

        Args:
            ttl: The TTL in seconds: how long the keys survive if this process dies.

        Returns:
            A context manager that grants the lease on entry and revokes it on exit.

        Raises:
            ValueError: `ttl` is out of range.
            LeaseNotFound: On leaving the block, if the lease was lost.

        Example:
            async with kv.lease(10) as lease:
                await kv.put("workers/host-1", "up", lease=lease)
        """
        return Lease(self, ttl)

    async def grant(self: Writer, ttl: Duration, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Grant a lease. It expires, with its keys, unless it is renewed with `keep_alive`.

        Args:
            ttl: The TTL in seconds.
            timeout: The time limit for this call, in seconds.

        Returns:
            The lease ID.

        Raises:
            TooManyLeases: The cluster has reached its limit on leases.
            ValueError: `ttl` is out of range.

        Example:
            lease_id = await kv.grant(1800)
            await kv.put("session:7", "john", lease=lease_id)
        """
        return int.from_bytes(await _write_lease_op(self, LeaseOp.GRANT, 0, ttl_to_ms(ttl), timeout), "little")

    async def keep_alive(
        self: Writer, lease: SupportsIndex, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> float:
        """Renew a lease once, for its full TTL.

        Args:
            lease: A `Lease` or a lease ID.
            timeout: The time limit for this call, in seconds.

        Returns:
            The TTL in seconds.

        Raises:
            LeaseNotFound: The lease does not exist or has expired.

        Example:
            await kv.keep_alive(lease_id)
        """
        # Idempotent, so it needs no session. The lease could expire while it waits for other requests.
        command = encode_command(Kind.ENTRY_LEASE, b"", encode_lease_argument(LeaseOp.KEEP_ALIVE, lease_id(lease)))
        reply = await self._cluster.request_urgently(Opcode.LEASE, command, timeout)
        return int.from_bytes(_payload(reply), "little") / 1000

    async def revoke(self: Writer, lease: SupportsIndex, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Revoke a lease and delete its keys.

        Args:
            lease: A `Lease` or a lease ID.
            timeout: The time limit for this call, in seconds.

        Raises:
            LeaseNotFound: The lease does not exist or has expired.

        Example:
            await kv.revoke(lease_id)
        """
        await _write_lease_op(self, LeaseOp.REVOKE, lease_id(lease), 0, timeout)

    async def leases(
        self: Writer, lease: SupportsIndex = 0, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> Leases:
        """List all leases, or describe one lease and its keys.

        Args:
            lease: A `Lease` or a lease ID, or 0 for all leases.
            timeout: The time limit for this call, in seconds.

        Returns:
            A named tuple of the cluster's `time_ms`, the `leases` and, for a single lease, its `keys`. Each lease has
            `lease_id`, `ttl_ms`, `left_ms` and `key_count`.

        Raises:
            LeaseNotFound: The given lease does not exist or has expired.

        Example:
            for lease in (await kv.leases()).leases:
                print(lease.lease_id, lease.left_ms)
        """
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
