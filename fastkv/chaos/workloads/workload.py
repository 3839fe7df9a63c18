"""The clients of a run. Each sends a request, waits for the response and pauses. The history records every operation.

There are two kinds of keys. All clients share a few *hot* keys, which are replaced every few seconds so that each key's
history stays short enough to check. Each client also writes its own *write-once* keys, which must exist at the end if
they were acknowledged. Keys of both kinds are in several databases, and some are long; see `keys`.
"""

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from fastkv.chaos.checks.election_checker import UnknownOutcome
from fastkv.chaos.history import Output, Recorder
from fastkv.chaos.run_cluster import RunCluster
from fastkv.chaos.scenarios import WorkloadSpec
from fastkv.chaos.workloads.client_adapters import ClientAdapter, HttpAdapter, LibraryAdapter, Read
from fastkv.chaos.workloads.etcd_adapter import EtcdAdapter
from fastkv.chaos.workloads.keys import DATABASES, LONG, locate, name_of
from fastkv.chaos.workloads.redis_adapter import RedisAdapter
from fastkv.client.results import ConsistencyName
from fastkv.errors import FastKVError, NotDone, PreconditionFailed

HOT_PREFIX = "hot/"
HOT_DATABASES = DATABASES[:2]
HOT_KEYS = ("0", "1", f"{LONG}0", f"{LONG}1")
"""The ends of the hot keys, which are the same in each of HOT_DATABASES."""
HOT_FOR_S = 4.0
ONCE_KEYS = 20_000
"""The number of write-once keys, spread over the whole run, so that the data of a long run stays bounded."""
ONCE_AT_FIRST = 500
ONCE_LONG_SHARE = 0.1
ONCE_BYTES = (16, 512)
"""Write-once keys accumulate and disk growth is checked, so their values are small in every mode."""
MAX_OPERATIONS = 1_000_000
"""The approximate limit per run. In longer runs clients pause longer, so that the history stays checkable."""
TTL_MS = (20, 1500)
OPERATIONS = {"get": 38, "once": 20, "put": 13, "cas": 13, "del": 4, "ttl": 6, "txn": 6}
"""The percentage of each operation."""


def pad_token(token: str) -> str:
    """Pad a unique token to the length given in its last field, producing the value to store."""
    return f"{token} ".ljust(int(token.rpartition(":")[2]), "x")


def token_of(value: str | None) -> str | None:
    """Return the token of a value, which is what the history records. A corrupt value never yields a valid token."""
    if value is None:
        return None
    token = value.partition(" ")[0]
    try:
        return token if pad_token(token) == value else f"corrupt: {value}"
    except ValueError:
        return f"corrupt: {value}"


class OperationSample(NamedTuple):
    """One operation as observed by its client. Times are from `time.monotonic`."""

    kind: str
    f: str
    began: float
    ended: float
    outcome: str
    """ok, failed or unknown. A cas with a revision mismatch counts as ok."""


class Workload:
    """All clients of a run."""

    def __init__(
        self, cluster: RunCluster, spec: WorkloadSpec, recorder: Recorder, *, seed: int, seconds: float
    ) -> None:
        self._spec = spec
        self._recorder = recorder
        self._seconds = seconds
        self._began = time.monotonic()
        self._busy: Counter[str] = Counter()
        self._seen: dict[str, int] = {}
        self._once_begun = 0
        self._stopping = False
        clients = spec.cluster_clients + spec.pinned_clients * len(cluster.names) + spec.http_clients
        clients += spec.etcd_clients if cluster.serves_etcd else 0
        self._pause_s = max(spec.pause_s, clients * seconds / MAX_OPERATIONS)
        self._tasks: list[asyncio.Task[None]] = []
        self.samples: list[OperationSample] = []
        self.outcomes: Counter[str] = Counter()
        self.once: dict[str, str] = {}
        """The acknowledged write-once keys and their tokens."""
        self.hot: set[str] = set()
        """All hot keys used so far."""
        self.overlapping = 0
        """The number of operations that started while another was in flight on the same key."""
        self._adapters = list(_adapters(cluster, spec, seed))

    @property
    def unknown_outcomes(self) -> list[UnknownOutcome]:
        """The nodes' own reports of an unknown outcome. The client library resolves those that it gets."""
        kinds = HttpAdapter, EtcdAdapter, RedisAdapter
        adapters = [adapter for adapter, _ in self._adapters if isinstance(adapter, kinds)]
        return [response for adapter in adapters for response in adapter.unknown_outcomes]

    def start(self) -> None:
        """Start the clients."""
        self._began = time.monotonic()
        for number, (adapter, rng) in enumerate(self._adapters):
            self._tasks.append(asyncio.create_task(self._run_client(f"{adapter.kind}-{number}", adapter, rng)))

    async def stop(self) -> None:
        """Let each client finish its operation, and re-raise any exception that terminated a client."""
        self._stopping = True
        outcomes = await asyncio.gather(*self._tasks, return_exceptions=True)
        for adapter, _ in self._adapters:
            await adapter.close()
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome

    def raise_if_failed(self) -> None:
        """Re-raise the exception that terminated a client, if any."""
        for task in self._tasks:
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error

    async def abort(self) -> None:
        """Cancel all clients immediately."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for adapter, _ in self._adapters:
            with contextlib.suppress(FastKVError):
                await adapter.close()

    async def read_back(self, cluster: RunCluster) -> None:
        """Read every hot key, so that lost writes show up in the history."""
        adapter = _adapter_for(cluster, "last")
        client = "last"
        try:
            for key in sorted(self.hot):
                client = await self._get(client, adapter, key, "linearizable")
        finally:
            await adapter.close()

    # -- client loop ---------------------------------------------------------------------------------------------------

    async def _run_client(self, client: str, adapter: ClientAdapter, rng: random.Random) -> None:
        own = 0
        databases, hot_databases = ((0,), (0,)) if isinstance(adapter, EtcdAdapter) else (DATABASES, HOT_DATABASES)
        while not self._stopping:
            f = rng.choices(list(OPERATIONS), list(OPERATIONS.values()))[0]
            now = time.monotonic() - self._began
            if f == "once" and self._once_begun >= ONCE_AT_FIRST + ONCE_KEYS * now / self._seconds:
                f = "put"
            own += 1
            token = f"{client}:{own}:{rng.randint(*(ONCE_BYTES if f == 'once' else self._spec.value_bytes))}"
            if f == "once":
                self._once_begun += 1
                padding = LONG if rng.random() < ONCE_LONG_SHARE else ""
                key = name_of(rng.choice(databases), f"once/{padding}{client}/{own}")
                client = await self._put(client, adapter, key, token, None)
            else:
                db, ends = rng.choice(hot_databases), rng.sample(HOT_KEYS, 3 if f == "txn" else 1)
                keys = [name_of(db, f"{HOT_PREFIX}{int(now / HOT_FOR_S)}/{end}") for end in ends]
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

    # -- recorded operations; each returns the name that the client uses from then on ----------------------------------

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
            if locate(key)[1].startswith("once/"):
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


def _adapter_for(cluster: RunCluster, kind: str, node: str | None = None) -> ClientAdapter:
    """Return a client of one node or of all. On shards, a node of the other shard stands for all."""
    endpoints = (cluster.other_shard or cluster).endpoints if node is None else cluster.network.addresses[node].raft
    if cluster.other_shard is None:
        return LibraryAdapter(kind, endpoints, node)
    return RedisAdapter(kind, endpoints, node, cluster.key_prefix)


def _adapters(cluster: RunCluster, spec: WorkloadSpec, seed: int) -> list[tuple[ClientAdapter, random.Random]]:
    """Return an adapter and a random number generator for each client."""
    addresses = cluster.network.addresses
    adapters: list[ClientAdapter] = []
    adapters += [_adapter_for(cluster, "all") for _ in range(spec.cluster_clients)]
    for name in addresses:
        adapters += [_adapter_for(cluster, name, node=name) for _ in range(spec.pinned_clients)]
    http_addresses = [address.http for address in addresses.values()]
    adapters += [HttpAdapter(http_addresses, random.Random(f"web {seed} {n}")) for n in range(spec.http_clients)]
    if cluster.serves_etcd:
        gateways = [address.etcd for address in addresses.values()]
        adapters += [EtcdAdapter(gateways, random.Random(f"etcd {seed} {n}")) for n in range(spec.etcd_clients)]
    return [(adapter, random.Random(f"client {seed} {number}")) for number, adapter in enumerate(adapters)]
