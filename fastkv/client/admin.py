"""What a client can ask about the cluster itself: its members, its leader, its log."""

from __future__ import annotations

import json
from typing import Any

from fastkv.client.cluster import Cluster
from fastkv.client.marshalling import error_from_reply
from fastkv.codec import Opcode, Status
from fastkv.errors import ProtocolError, error_for
from fastkv.wire.client import LOG_ENTRIES, MAX_LOG_ENTRIES, encode_log_request


class AdminMixin:
    """The part of `AsyncClient` that is about the cluster and not about keys."""

    _cluster: Cluster

    async def admin(
        self, request: dict[str, Any], *, timeout: float | None = None  # noqa: ASYNC109
    ) -> dict[str, Any]:
        """Change or list the members, the leader, or who may do what.

        `request` has what `POST /cluster/members` and its kin take, and says with `do` what is asked. Raises
        ChangeRefused if nothing was changed, and OutcomeUnknown if the answer was lost: look before you try again.
        """
        is_read = request.get("do") in ("members", "access")
        reply = await self._cluster.request(
            Opcode.ADMIN, json.dumps(request).encode(), writes=not is_read, timeout_s=timeout
        )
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
        """The cluster as the connected node sees it: `GET /cluster/status`, `leader`, and the node's own `health`."""
        return await self._request_json(Opcode.STATUS, b"", timeout)

    async def log(
        self, first: int = 0, limit: int = LOG_ENTRIES, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> dict[str, Any]:
        """Entries of the connected node's log, for a person to read: what `GET /cluster/log` answers.

        At most `limit` from index `first` on, the newest if that is 0. With `follow_leader=False` it is the log of the
        node that was asked for.
        """
        if not 0 <= first < 1 << 64 or not 1 <= limit <= MAX_LOG_ENTRIES:
            raise ValueError(f"first must be a log index and limit 1 to {MAX_LOG_ENTRIES}, got {first} and {limit}")
        return await self._request_json(Opcode.LOG, encode_log_request(first, limit), timeout)

    async def _request_json(self, opcode: int, body: bytes, timeout_s: float | None) -> dict[str, Any]:
        """An answer that is a JSON object."""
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
