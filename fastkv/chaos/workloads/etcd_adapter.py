"""The workload's adapter for etcd's API. It uses the JSON gateway, which needs no gRPC library."""

import asyncio
import base64
import json
import math
import random
import time
from collections.abc import Mapping, Sequence
from typing import Any

from fastkv.chaos.checks.election_checker import UnknownOutcome
from fastkv.chaos.workloads.client_adapters import ATTEMPT_TIMEOUT_S, RETRY_DELAY_S, TIMEOUT_S, Read
from fastkv.chaos.workloads.http_client import HttpClient, HttpClientError
from fastkv.chaos.workloads.keys import locate
from fastkv.client.results import ConsistencyName
from fastkv.errors import NotDone, OutcomeUnknown, PreconditionFailed

TIMED_OUT = "etcdserver: request timed out"
LEASE_NOT_FOUND = "etcdserver: requested lease not found"
NOT_DONE_ERRORS = frozenset({
    "etcdserver: no leader", "etcdserver: too many requests", "etcdserver: not capable", "etcdserver: server stopped",
    LEASE_NOT_FOUND,
})  # fmt: skip
"""Errors which guarantee that a write was not executed. Only the text tells: a timeout has the same code."""


def why_unavailable() -> str | None:
    """Return why nodes on this machine cannot open an etcd port, or None if they can."""
    from fastkv._core.grpc import nghttp2  # imported late, because checking a history needs no compiled core

    try:
        nghttp2.load()
    except OSError as error:
        return f"the etcd port requires libnghttp2 ({error})"
    return None


class EtcdAdapter:
    """An adapter for keys in database 0. etcd has no idempotency keys, so a write that may be done is never retried."""

    def __init__(self, addresses: Sequence[str], rng: random.Random) -> None:
        self.kind = "etcd"
        self.node: str | None = None
        self.unknown_outcomes: list[UnknownOutcome] = []
        self._addresses = addresses
        self._clients = [HttpClient(address) for address in addresses]
        self._rng = rng
        self._current = rng.randrange(len(addresses))

    async def get(self, key: str, consistency: ConsistencyName) -> Read:
        """See `ClientAdapter`. The read is always linearizable."""
        return _read(await self._call("kv/range", _key(key), repeatable=True))

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        """See `ClientAdapter`. An expiring key gets its own lease, with the TTL rounded up to seconds."""
        put = _put(key, value)
        if ttl_ms is not None:
            put["lease"] = (await self._call("lease/grant", {"TTL": math.ceil(ttl_ms / 1000)}, repeatable=True))["ID"]
        if expected is None:
            return _revision(await self._call("kv/put", put))
        response = await self._call("kv/txn", {
            "compare": [{**_key(key), "target": "MOD", "result": "EQUAL", "mod_revision": expected}],
            "success": [{"request_put": put}], "failure": [{"request_range": _key(key)}],
        })  # fmt: skip
        if not response.get("succeeded"):
            raise PreconditionFailed(revision=_read(response["responses"][0]["response_range"]).revision)
        return _revision(response)

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        """See `ClientAdapter`."""
        steps = [
            {"request_range": _key(key)} if value is None else {"request_put": _put(key, value)}
            for key, value in keys.items()
        ]
        response = await self._call("kv/txn", {"success": steps})
        results = zip(keys, response["responses"], strict=True)
        return _revision(response), {key: _read(one["response_range"]) for key, one in results if keys[key] is None}

    async def delete(self, key: str) -> int | None:
        """See `ClientAdapter`."""
        response = await self._call("kv/deleterange", _key(key))
        return _revision(response) if response.get("deleted") else None

    async def revision(self) -> int:
        """Return the current revision."""
        return _revision(await self._call("kv/range", _key("revision"), repeatable=True))

    async def compact(self, revision: int) -> None:
        """Compact the history at a revision."""
        await self._call("kv/compaction", {"revision": revision})

    async def _call(self, route: str, request: Mapping[str, Any], *, repeatable: bool = False) -> dict[str, Any]:
        """Send a request, and retry on the next node while it is certainly not done, or is `repeatable`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + TIMEOUT_S
        body = json.dumps(request).encode()
        while True:
            left_s, began = deadline - loop.time(), time.monotonic()
            timeout_s = min(ATTEMPT_TIMEOUT_S, left_s) if repeatable else left_s
            try:
                response = await self._clients[self._current].request("POST", f"/v3/{route}", body, timeout_s=timeout_s)
            except HttpClientError as error:
                reason, may_be_done = str(error), error.sent
            else:
                if response.status == 200:
                    return response.json()
                reason = str(response.json().get("message"))
                may_be_done = reason not in NOT_DONE_ERRORS
                if reason == TIMED_OUT and not repeatable:
                    address = self._addresses[self._current]
                    self.unknown_outcomes.append(UnknownOutcome(address, began, time.monotonic()))
            self._current = (self._current + 1) % len(self._clients)
            if may_be_done and not repeatable:
                raise OutcomeUnknown(reason)
            pause_s = self._rng.uniform(*RETRY_DELAY_S)
            if reason == LEASE_NOT_FOUND or loop.time() + pause_s >= deadline:
                raise NotDone(reason)
            await asyncio.sleep(pause_s)

    async def close(self) -> None:
        """See `ClientAdapter`."""
        for client in self._clients:
            client.close()


def _key(name: str) -> dict[str, str]:
    db, key = locate(name)
    assert db == 0, "etcd clients see only database 0"
    return {"key": base64.b64encode(key.encode()).decode()}


def _put(name: str, value: str) -> dict[str, str]:
    return {**_key(name), "value": base64.b64encode(value.encode()).decode()}


def _read(response: Mapping[str, Any]) -> Read:
    if not response.get("kvs"):
        return Read(None, 0)
    (item,) = response["kvs"]
    return Read(base64.b64decode(item.get("value", "")).decode(errors="replace"), int(item["mod_revision"]))


def _revision(response: Mapping[str, Any]) -> int:
    return int(response["header"]["revision"])
