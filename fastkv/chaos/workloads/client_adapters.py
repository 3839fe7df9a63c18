"""Adapters through which the workload reaches the cluster: the client library and HTTP.

With either adapter, an operation returns its response, raises `NotDone` or raises `OutcomeUnknown`.
"""

import asyncio
import json
import random
import time
import uuid
from collections.abc import Mapping, Sequence
from itertools import cycle
from typing import NamedTuple, Protocol
from urllib.parse import urlencode

from fastkv.chaos.checks.election_checker import UnknownOutcome
from fastkv.chaos.workloads.http_client import HttpClient, HttpClientError, Response
from fastkv.chaos.workloads.keys import DATABASES, locate
from fastkv.client import AsyncClient
from fastkv.client.results import ConsistencyName
from fastkv.client.transaction import Transaction
from fastkv.errors import LeaseNotFound, NotDone, OutcomeUnknown, PreconditionFailed

TIMEOUT_S = 5.0
"""Timeout of an operation, including all retries."""
ATTEMPT_TIMEOUT_S = 1.0
"""Timeout of a single HTTP attempt."""
RETRY_DELAY_S = (0.02, 0.1)
NOT_DONE_CODES = frozenset({"NO_LEADER", "OVERLOADED", "UNAVAILABLE", "SHUTTING_DOWN", "NOT_LEADER", "CORRUPT_STATE"})
"""HTTP error codes which guarantee that a write was not executed, and after which a retry may succeed."""


class Read(NamedTuple):
    """The value and revision of a key, or None and 0 if the key does not exist."""

    value: str | None
    revision: int


class ClientAdapter(Protocol):
    """A client of the cluster that runs one operation at a time. It takes keys by their names; see `keys`."""

    kind: str
    node: str | None
    """The node that the client is pinned to, or None if it uses any available node."""

    async def get(self, key: str, consistency: ConsistencyName) -> Read:
        """Read a key."""

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        """Store a value and return the revision. Raises PreconditionFailed if the key is not at `expected`."""

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        """Atomically write the keys that have a value and read the others. Return the revision and the reads.

        All keys must be in one database.
        """

    async def delete(self, key: str) -> int | None:
        """Delete a key. Return the revision, -1 if the response omits it, or None if the key did not exist."""

    async def close(self) -> None:
        """Close the connections."""


class LibraryAdapter:
    """An adapter for `fastkv.AsyncClient`."""

    def __init__(self, kind: str, endpoints: str, node: str | None) -> None:
        self.kind = kind
        self.node = node
        self._clients = {
            db: AsyncClient(endpoints, db=db, timeout=TIMEOUT_S, follow_leader=node is None) for db in DATABASES
        }
        self._with_lease = cycle((True, False))

    async def get(self, key: str, consistency: ConsistencyName) -> Read:
        """See `ClientAdapter`."""
        db, key = locate(key)
        item = await self._clients[db].get(key, consistency=consistency)
        return Read(item.text, item.revision)

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        """See `ClientAdapter`. Expiring keys alternate between a lease and a per-key TTL."""
        db, key = locate(key)
        client = self._clients[db]
        ttl = None if ttl_ms is None else ttl_ms / 1000
        if ttl is None or not next(self._with_lease):
            return await client.put(key, value, if_revision=expected, ttl=ttl)
        try:
            lease = await client.grant(ttl)
            await client.keep_alive(lease)
            return await client.put(key, value, if_revision=expected, lease=lease)
        except LeaseNotFound as ended:
            raise NotDone(str(ended)) from None

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        """See `ClientAdapter`."""
        transaction = Transaction()
        for name, value in keys.items():
            db, key = locate(name)
            if value is None:
                transaction.get(key)
            else:
                transaction.put(key, value)
        await self._clients[db].commit(transaction)
        read = {key: item for key, item in zip(keys, transaction.results, strict=True) if keys[key] is None}
        return transaction.revision, {key: Read(item.text, item.revision) for key, item in read.items()}

    async def delete(self, key: str) -> int | None:
        """See `ClientAdapter`."""
        db, key = locate(key)
        return -1 if await self._clients[db].delete(key) else None

    async def close(self) -> None:
        """See `ClientAdapter`."""
        for client in self._clients.values():
            await client.close()


def _with_query(path: str, db: int, **parameters: object) -> str:
    """Add the database, unless it is the default, and the parameters that are not None."""
    query = urlencode({name: value for name, value in {"db": db or None, **parameters}.items() if value is not None})
    return f"{path}?{query}" if query else path


def _key_path(name: str, **parameters: object) -> str:
    db, key = locate(name)
    return _with_query(f"/kv/{key}", db, **parameters)


class HttpAdapter:
    """An adapter for HTTP. Each write has an `Idempotency-Key`, so it can be retried on any node."""

    def __init__(self, addresses: Sequence[str], rng: random.Random) -> None:
        self.kind = "http"
        self.node: str | None = None
        self.unknown_outcomes: list[UnknownOutcome] = []
        self._addresses = addresses
        self._clients = [HttpClient(address) for address in addresses]
        self._rng = rng
        self._current = rng.randrange(len(addresses))

    async def get(self, key: str, consistency: ConsistencyName) -> Read:
        """See `ClientAdapter`."""
        response = await self._request("GET", _key_path(key, consistency=consistency))
        if response.status == 404:
            return Read(None, 0)
        document = response.json()
        return Read(document["value"], document["revision"])

    async def put(self, key: str, value: str, expected: int | None, ttl_ms: int | None = None) -> int:
        """See `ClientAdapter`."""
        path = _key_path(key, if_revision=expected, ttl=None if ttl_ms is None else ttl_ms / 1000)
        response = await self._request("PUT", path, value.encode())
        revision: int = response.json()["revision"]
        if response.status == 412:
            raise PreconditionFailed(revision=revision)
        return revision

    async def transact(self, keys: Mapping[str, str | None]) -> tuple[int, dict[str, Read]]:
        """See `ClientAdapter`."""
        steps: list[dict[str, object]] = []
        for name, value in keys.items():
            db, key = locate(name)
            steps.append({"put": {"key": key, "value": value}} if value else {"get": key})
        document = (await self._request("POST", _with_query("/txn", db), json.dumps({"then": steps}).encode())).json()
        read = {key: result for key, result in zip(keys, document["results"], strict=True) if keys[key] is None}
        return document["revision"], {key: Read(one["value"], one.get("revision") or 0) for key, one in read.items()}

    async def delete(self, key: str) -> int | None:
        """See `ClientAdapter`."""
        response = await self._request("DELETE", _key_path(key))
        return None if response.status == 404 else int(response.json()["revision"])

    async def _request(self, method: str, path: str, body: bytes = b"") -> Response:
        """Send a request, retrying on the next node until there is a definite response or the timeout passes."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + TIMEOUT_S
        headers = {} if method == "GET" else {"Idempotency-Key": uuid.UUID(int=self._rng.getrandbits(128)).hex}
        may_be_done = False
        while True:
            left_s, began = min(ATTEMPT_TIMEOUT_S, deadline - loop.time()), time.monotonic()
            try:
                response = await self._clients[self._current].request(method, path, body, headers, timeout_s=left_s)
            except HttpClientError as error:
                may_be_done |= error.sent and bool(headers)
                reason = str(error)
            else:
                if response.status in (200, 201, 404, 412):
                    return response
                reason = str(response.json().get("code"))
                may_be_done |= bool(headers) and reason not in NOT_DONE_CODES
                if reason == OutcomeUnknown.code:
                    address = self._addresses[self._current]
                    self.unknown_outcomes.append(UnknownOutcome(address, began, time.monotonic()))
            self._current = (self._current + 1) % len(self._clients)
            pause_s = self._rng.uniform(*RETRY_DELAY_S)
            if loop.time() + pause_s >= deadline:
                raise OutcomeUnknown(reason) if may_be_done else NotDone(reason)
            await asyncio.sleep(pause_s)

    async def close(self) -> None:
        """See `ClientAdapter`."""
        for client in self._clients:
            client.close()
