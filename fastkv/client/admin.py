"""Cluster administration calls: members, leadership, status and the Raft log."""

import asyncio
import json
import random
from typing import Any

from fastkv.client.cluster import Cluster
from fastkv.client.marshalling import error_from_reply
from fastkv.client.router import Router
from fastkv.codec import Opcode, Status
from fastkv.errors import ChangeRefused, ProtocolError, error_for
from fastkv.wire.client import CONCURRENT_CHANGE, LOG_ENTRIES, MAX_LOG_ENTRIES, encode_log_request

MAX_BACKOFF_S = 0.1


class AdminMixin:
    """The cluster administration methods of `AsyncClient`."""

    _cluster: Cluster
    _router: Router

    async def admin(
        self, request: dict[str, Any], *, timeout: float | None = None  # noqa: ASYNC109
    ) -> dict[str, Any]:
        """List or change the members, transfer leadership, manage users, roles and quotas, or defragment a node.

        Args:
            request: The action in `do`, such as "members", "add", "promote", "remove", "update" or "transfer", and the
                fields that `POST /cluster/members` and the related HTTP routes accept.
            timeout: The time limit for this call, in seconds.

        Returns:
            The server's JSON response.

        Raises:
            ChangeRefused: The change is not possible now. Nothing was changed.
            RequestError: The request is invalid or not permitted.
            Sharded: There are several shards, and "quota" or "configure" needs a client whose `cluster` names one.
            OutcomeUnknown: The response was lost. Check the cluster's state before retrying.

        Example:
            await kv.admin({"do": "transfer", "to": "node-2"})
            await kv.admin({"do": "quota", "db": 1, "bytes": "1GiB", "policy": "allkeys-lru"})
            await kv.admin({"do": "rules", "set": "role", "name": "cache", "read": [{"keys": "*", "db": 1}]})
            await kv.admin({"do": "rules", "add": "password", "name": "web", "password": new_password})
        """
        deadline = self._cluster.deadline(timeout)
        loop = asyncio.get_running_loop()
        timeout_s = timeout
        # A later retry could time out, which would turn a refusal into an unknown outcome.
        last_retry = (loop.time() + deadline) / 2
        while True:
            try:
                return await self._admin_once(request, timeout_s)
            except ChangeRefused as error:
                # Shards also change users by themselves, when they adopt those of another.
                if str(error) != CONCURRENT_CHANGE or "if_version" in request:
                    raise
                await asyncio.sleep(random.uniform(0, MAX_BACKOFF_S))
                now = loop.time()
                if now >= last_retry:
                    raise
                timeout_s = deadline - now

    async def _admin_once(self, request: dict[str, Any], timeout_s: float | None) -> dict[str, Any]:
        # A slow read is resent to another node, so diagnostic reports, which may take seconds, are not reads.
        is_read = request.get("do") in ("members", "access", "quotas")
        body = json.dumps(request).encode()
        reply = await self._cluster.request(Opcode.ADMIN, body, writes=not is_read, timeout_s=timeout_s)
        if reply.status == Status.MOVED and self._router.follows:
            first = await self._router.first(timeout_s)
            reply = await first.cluster.request(Opcode.ADMIN, body, writes=True, timeout_s=timeout_s)
        try:
            answer = json.loads(reply.body)
        except ValueError:
            raise error_from_reply(reply) from None
        if reply.status != Status.OK:
            raise error_for(reply.status, str(answer.get("error", "")))
        if not isinstance(answer, dict):
            raise ProtocolError("invalid response from the server: not a JSON object")
        return answer

    async def status(self, *, timeout: float | None = None) -> dict[str, Any]:  # noqa: ASYNC109
        """Return the cluster status as seen by the connected node.

        Args:
            timeout: The time limit for this call, in seconds.

        Returns:
            The fields of `GET /cluster/status`, plus `leader` and the node's own `health`.

        Example:
            print((await kv.status())["cluster_size"])
        """
        return await self._request_json(Opcode.STATUS, b"", timeout)

    async def log(
        self, first: int = 0, limit: int = LOG_ENTRIES, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> dict[str, Any]:
        """Return human-readable entries of the connected node's Raft log.

        To inspect one particular node, connect to it with `follow_leader=False`.

        Args:
            first: The index of the first entry, or 0 for the newest entries.
            limit: The maximum number of entries, from 1 to 1000.
            timeout: The time limit for this call, in seconds.

        Returns:
            The same object as `GET /cluster/log`.

        Raises:
            ValueError: `first` or `limit` is out of range.

        Example:
            entries = (await kv.log(limit=5))["entries"]
        """
        if not 0 <= first < 1 << 64 or not 1 <= limit <= MAX_LOG_ENTRIES:
            raise ValueError(f"first must be a log index and limit 1 to {MAX_LOG_ENTRIES}, got {first} and {limit}")
        return await self._request_json(Opcode.LOG, encode_log_request(first, limit), timeout)

    async def _request_json(self, opcode: int, body: bytes, timeout_s: float | None) -> dict[str, Any]:
        """Send a read request whose response is a JSON object, and return that object."""
        reply = await self._cluster.request(opcode, body, writes=False, timeout_s=timeout_s)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        try:
            answer = json.loads(reply.body)
        except ValueError as error:
            raise ProtocolError(f"invalid response from the server: {error}") from None
        if not isinstance(answer, dict):
            raise ProtocolError("invalid response from the server: not a JSON object")
        return answer
