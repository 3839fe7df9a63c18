"""The clients of a run: each sends a request, waits for the answer, and pauses. The history records everything.

Two kinds of keys. Many clients use the same few *hot* keys at once, and other ones every few seconds, so that the
history of each is short enough to be searched. And each client writes keys *once*, of its own: those that were
acknowledged have to be there in the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from fastkv.chaos.client_adapters import ClientAdapter, HttpAdapter, LibraryAdapter, Read
from fastkv.chaos.cluster import Cluster
from fastkv.chaos.history import Output, Recorder
from fastkv.chaos.scenarios import WorkloadSpec
from fastkv.client.results import ConsistencyName
from fastkv.errors import FastKVError, NotDone, PreconditionFailed

HOT_PREFIX = "hot/"
HOT_KEYS = 6
HOT_FOR_S = 4.0
ONCE_KEYS = 20_000
"""Keys that are written once, in a whole run, spread over its time: so that an hour's run does not grow for ever."""
ONCE_AT_FIRST = 500
ONCE_BYTES = (16, 512)
"""They stay, and whether the disk grows is judged: so they are small in every mode."""
MAX_OPERATIONS = 1_000_000
"""In a whole run, about: in a longer one clients pause longer, so that its history can be kept and searched."""
TTL_MS = (20, 1500)
OPERATIONS = {"get": 38, "once": 20, "put": 13, "cas": 13, "del": 4, "ttl": 6, "txn": 6}
"""How often each, of a hundred."""


def pad_token(token: str) -> str:
    """A value as long as `token` says, which begins with the word and so differs from all others."""
    return f"{token} ".ljust(int(token.rpartition(":")[2]), "x")


def token_of(value: str | None) -> str | None:
    """The word that `value` was filled from, which the history records. A damaged value has no other value's word."""
    if value is None:
        return None
    token = value.partition(" ")[0]
    try:
        return token if pad_token(token) == value else f"corrupt: {value}"
    except ValueError:
        return f"corrupt: {value}"


class OperationSample(NamedTuple):
    """One operation as its client saw it; times by `time.monotonic`."""

    kind: str
    f: str
    began: float
    ended: float
    outcome: str
    """ok, failed or unknown. A cas that found another revision has its answer: that is ok."""


class Workload:
    """All clients of a run."""

    def __init__(self, cluster: Cluster, spec: WorkloadSpec, recorder: Recorder, *, seed: int, seconds: float) -> None:
        self._spec = spec
        self._recorder = recorder
        self._seconds = seconds
        self._began = time.monotonic()
        self._busy: Counter[str] = Counter()
        self._seen: dict[str, int] = {}
        self._once_begun = 0
        self._stopping = False
        clients = spec.cluster_clients + spec.pinned_clients * len(cluster.names) + spec.http_clients
        self._pause_s = max(spec.pause_s, clients * seconds / MAX_OPERATIONS)
        self._tasks: list[asyncio.Task[None]] = []
        self.samples: list[OperationSample] = []
        self.outcomes: Counter[str] = Counter()
        self.once: dict[str, str] = {}
        """Keys that are written once, and the values that were acknowledged."""
        self.hot: set[str] = set()
        """All hot keys so far."""
        self.overlapping = 0
        """Operations that began while another one was under way on the same key."""
        self._adapters = list(_adapters(cluster, spec, seed))

    def start(self) -> None:
        """Let the clients begin."""
        self._began = time.monotonic()
        for number, (adapter, rng) in enumerate(self._adapters):
            self._tasks.append(asyncio.create_task(self._run_client(f"{adapter.kind}-{number}", adapter, rng)))

    async def stop(self) -> None:
        """Let each client finish its operation. Raises if a client failed by something else than an answer."""
        self._stopping = True
        outcomes = await asyncio.gather(*self._tasks, return_exceptions=True)
        for adapter, _ in self._adapters:
            await adapter.close()
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome

    def raise_if_failed(self) -> None:
        """Raise the error that ended a client, if there is one."""
        for task in self._tasks:
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error

    async def abort(self) -> None:
        """Stop at once."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for adapter, _ in self._adapters:
            with contextlib.suppress(FastKVError):
                await adapter.close()

    async def read_back(self, endpoints: str) -> None:
        """Read every hot key, so that the history shows acknowledged writes that are gone."""
        adapter = LibraryAdapter("last", endpoints, None)
        client = "last"
        try:
            for key in sorted(self.hot):
                client = await self._get(client, adapter, key, "linearizable")
        finally:
            await adapter.close()

    # -- a client's life -----------------------------------------------------------------------------------------------

    async def _run_client(self, client: str, adapter: ClientAdapter, rng: random.Random) -> None:
        own = 0
        while not self._stopping:
            f = rng.choices(list(OPERATIONS), list(OPERATIONS.values()))[0]
            now = time.monotonic() - self._began
            if f == "once" and self._once_begun >= ONCE_AT_FIRST + ONCE_KEYS * now / self._seconds:
                f = "put"
            own += 1
            token = f"{client}:{own}:{rng.randint(*(ONCE_BYTES if f == 'once' else self._spec.value_bytes))}"
            if f == "once":
                self._once_begun += 1
                client = await self._put(client, adapter, f"once/{client}/{own}", token, None)
            else:
                numbers = rng.sample(range(HOT_KEYS), 3 if f == "txn" else 1)
                keys = [f"{HOT_PREFIX}{int(now / HOT_FOR_S)}/{number}" for number in numbers]
                client = await self._hot(client, adapter, f, keys, token, rng)
            await asyncio.sleep(rng.uniform(0, 2 * self._pause_s))

    async def _hot(
        self, client: str, adapter: ClientAdapter, f: str, keys: list[str], token: str, rng: random.Random
    ) -> str:
        key = keys[0]
        self.hot.update(keys)
        self.overlapping += self._busy[key] > 0
        self._busy[key] += 1
        try:
            if f == "txn":
                return await self._transact(client, adapter, dict(zip(keys, (None, token, token), strict=True)))
            if f == "ttl":
                return await self._put(client, adapter, key, token, None, rng.randint(*TTL_MS))
            if f == "get":
                return await self._get(client, adapter, key, "lease" if rng.random() < 0.3 else "linearizable")
            if f == "del":
                return await self._delete(client, adapter, key)
            return await self._put(client, adapter, key, token, self._seen.get(key, 0) if f == "cas" else None)
        finally:
            self._busy[key] -= 1

    # -- operations, recorded; each returns the name under which the client goes on ------------------------------------

    async def _get(self, client: str, adapter: ClientAdapter, key: str, consistency: ConsistencyName) -> str:
        op = self._recorder.invoke(client, "get", key, node=adapter.node)

        async def call() -> None:
            read: Read = await adapter.get(key, consistency)
            self._seen[key] = read.revision
            self._recorder.ok(op, token_of(read.value), rev=read.revision, node=adapter.node)

        return await self._recorded(client, adapter, "get", op, call)

    async def _put(
        self, client: str, adapter: ClientAdapter, key: str, token: str, expected: int | None, ttl_ms: int | None = None
    ) -> str:
        f = "put" if expected is None else "cas"
        given: list[int | str] | str = token if expected is None else [expected, token]
        if ttl_ms is not None:
            f, given = "ttl", [ttl_ms, token]
        op = self._recorder.invoke(client, f, key, given, node=adapter.node)

        async def call() -> None:
            try:
                revision, done = await adapter.put(key, pad_token(token), expected, ttl_ms), True
            except PreconditionFailed as refused:
                if expected is None:
                    raise
                revision, done = refused.revision, False
            self._seen[key] = revision
            self._recorder.ok(op, done, rev=revision, node=adapter.node)
            if key.startswith("once/"):
                self.once[key] = token

        return await self._recorded(client, adapter, f, op, call)

    async def _transact(self, client: str, adapter: ClientAdapter, tokens: dict[str, str | None]) -> str:
        op = self._recorder.invoke(client, "txn", "", tokens, node=adapter.node)

        async def call() -> None:
            revision, read = await adapter.transact({key: token and pad_token(token) for key, token in tokens.items()})
            out: Output = {key: [token_of(one.value), one.revision] for key, one in read.items()}
            self._recorder.ok(op, out, rev=revision, node=adapter.node)

        return await self._recorded(client, adapter, "txn", op, call)

    async def _delete(self, client: str, adapter: ClientAdapter, key: str) -> str:
        op = self._recorder.invoke(client, "del", key, node=adapter.node)

        async def call() -> None:
            revision = await adapter.delete(key)
            self._seen[key] = 0
            if revision is None:
                self._recorder.ok(op, False, rev=0, node=adapter.node)
            else:
                self._recorder.ok(op, True, rev=None if revision < 0 else revision, node=adapter.node)

        return await self._recorded(client, adapter, "del", op, call)

    async def _recorded(
        self, client: str, adapter: ClientAdapter, f: str, op: int, call: Callable[[], Awaitable[None]]
    ) -> str:
        began, outcome = time.monotonic(), "ok"
        try:
            await call()
        except FastKVError as error:
            if isinstance(error, NotDone) or f == "get":
                self._recorder.fail(op)
                outcome = "failed"
            else:
                client, outcome = self._recorder.info(op), "unknown"
        self.outcomes[outcome] += 1
        self.samples.append(OperationSample(adapter.kind, f, began, time.monotonic(), outcome))
        return client


def _adapters(cluster: Cluster, spec: WorkloadSpec, seed: int) -> list[tuple[ClientAdapter, random.Random]]:
    """A door and a random generator for each client."""
    addresses = cluster.network.addresses
    adapters: list[ClientAdapter] = []
    adapters += [LibraryAdapter("all", cluster.endpoints, None) for _ in range(spec.cluster_clients)]
    for name, address in addresses.items():
        adapters += [LibraryAdapter(name, address.raft, name) for _ in range(spec.pinned_clients)]
    http_addresses = [address.http for address in addresses.values()]
    adapters += [HttpAdapter(http_addresses, random.Random(f"web {seed} {n}")) for n in range(spec.http_clients)]
    return [(adapter, random.Random(f"client {seed} {number}")) for number, adapter in enumerate(adapters)]
