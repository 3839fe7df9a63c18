"""Sends the steps of cases to a cluster's leader, and measures the CPU time of all its nodes."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import grpc
from redis.asyncio import Connection

from bench.cluster.nodes import Nodes
from bench.growth.cases import Case, Step, fill_in
from bench.growth.fixtures import FIXTURES, value_of
from bench.growth.redis_cases import CONSTANTS
from fastkv import AsyncClient
from fastkv.api.etcd.schema import METHODS

TIMEOUT_S = 120.0
DEPTH = 16
"""A cheap case is executed this many times concurrently. Otherwise the cost of a round trip would hide its own."""
SHARED_DEPTH = 256
"""The executions that share a setup. Waking idle nodes can cost as much as a hundred reads."""
IDLE_CHECKS, IDLE_S, IDLE_SHARE = 100, 0.2, 0.03
ENDLESS = frozenset({"Watch/Watch", "Election/Observe", "Health/Watch"})
"""The streams of which only the first response is read."""

Variables = dict[str, Any]


def _encode(template: Any) -> Any:
    """Encode the strings in the fields of a protobuf message."""
    if isinstance(template, dict):
        return {name: _encode(each) for name, each in template.items()}
    if isinstance(template, list):
        return list(map(_encode, template))
    return template.encode() if isinstance(template, str) and not template.isupper() else template      # or an enum


class Target:
    """A cluster whose store has `store_keys` keys besides the other fixtures. Create it with `connect`."""

    def __init__(
        self, nodes: Nodes, store_keys: int, redis: Sequence[Connection], channel: Any, client: AsyncClient
    ) -> None:
        self._nodes = nodes
        self._store_keys = store_keys
        self._redis = redis         # the leader's comes first
        self._channel = channel
        self._client = client
        self._built: set[tuple[str, int]] = set()
        self._numbers = itertools.count()
        self._heartbeats_s = 0.0    # the CPU time that idle nodes use in IDLE_S, if it is known

    async def measure(self, case: Case, size: int) -> float:
        """Return the CPU time for one execution of a case, in µs, with fixtures of this size."""
        fixtures = {name: await self._provide(name, size) for name in case.placeholders & FIXTURES.keys()}
        await self._provide("store", self._store_keys)
        depth = 1 if case.setup or case.growth.visits_all else DEPTH
        numbers = itertools.islice(self._numbers, depth)        # new ones, so that each write changes something
        executions = [{**CONSTANTS, **fixtures, "i": number} for number in numbers]
        for step in case.setup:
            await self._run([step], executions)
        if case.shares_setup:
            await self.wait_until_idle()
            executions = [dict(executions[0]) for _ in range(SHARED_DEPTH)]
        await self._wait_for_followers()
        before_s = self._cpu_seconds()
        await self._run(case.steps, executions)
        await self._wait_for_followers()
        spent_s = self._cpu_seconds() - before_s
        if any(step.operation == "FLUSHALL" for step in case.steps):
            self._built.clear()
        return spent_s * 1e6 / len(executions)

    async def wait_until_idle(self) -> None:
        """Wait for the end of background work, such as a checkpoint, but not for long.

        On a slow machine, heartbeats alone exceed IDLE_SHARE. A wait that runs out learns their cost.
        """
        spent_s = []
        for _ in range(IDLE_CHECKS):
            before_s = self._cpu_seconds()
            await asyncio.sleep(IDLE_S)
            spent_s.append(self._cpu_seconds() - before_s)
            self._heartbeats_s = min(self._heartbeats_s, spent_s[-1])
            if spent_s[-1] < IDLE_S * IDLE_SHARE + 2 * self._heartbeats_s:
                return
        self._heartbeats_s = min(spent_s)

    async def _provide(self, name: str, size: int) -> Any:
        value = value_of(name, size)
        if (name, size) not in self._built:
            self._built.add((name, size))
            for step in FIXTURES[name].build(value, size):
                await self._run([step], [{}])
        return value

    def _cpu_seconds(self) -> float:
        return sum(self._nodes.servers.cpu_seconds().values())

    async def _wait_for_followers(self) -> None:
        """Read from each follower, which then has applied all writes."""
        for connection in self._redis[1:]:
            await connection.send_command("EXISTS", "missing")
        for connection in self._redis[1:]:
            await connection.read_response()

    async def _run(self, steps: Sequence[Step], executions: Sequence[Variables]) -> None:
        if steps[0].api == "redis":
            await self._pipeline(steps, executions)
            return
        for step in steps:
            call = self._call_etcd if step.api == "etcd" else self._call_native
            await asyncio.gather(*(call(step, variables) for variables in executions))

    async def _pipeline(self, steps: Sequence[Step], executions: Sequence[Variables]) -> None:
        """Send all commands together. Raise ResponseError for an error reply."""
        leader = self._redis[0]
        commands = [[step.operation, *fill_in(step.arguments, each)] for each in executions for step in steps]
        await leader.send_packed_command(leader.pack_commands(commands))
        for variables in executions:
            for _ in steps:
                variables["reply"] = await leader.read_response()

    async def _call_etcd(self, step: Step, variables: Variables) -> None:
        method = METHODS[step.operation]
        request = method.request(**_encode(fill_in(step.fields, variables)))
        kind = "_".join("stream" if each else "unary" for each in (method.streams_requests, method.streams_responses))
        stub = getattr(self._channel, kind)(method.path, method.request.SerializeToString, method.response.FromString)
        call = stub(iter([request]) if method.streams_requests else request, timeout=TIMEOUT_S)
        if not method.streams_responses:
            response = await call
            variables |= {field.name: value for field, value in response.ListFields()}
            if "header" in variables:
                variables["revision"] = variables["header"].revision
            return
        async for _ in call:
            if step.operation in ENDLESS:
                call.cancel()
                return

    async def _call_native(self, step: Step, variables: Variables) -> None:
        method, *arguments = fill_in(step.arguments, variables)
        fields: Mapping[str, Any] = fill_in(step.fields, variables)
        if method == "scan":
            variables["result"] = [item async for item in self._client.scan(*arguments, **fields)]
        elif method == "watch":
            async with self._client.watch(*arguments, **fields):
                pass
        elif method == "put_if_exists":
            async with self._client.txn() as transaction:
                transaction.require(arguments[0], ">", revision=0)
                transaction.put("key", "x")
        else:
            variables["result"] = await getattr(self._client, method)(*arguments, **fields)


@asynccontextmanager
async def connect(nodes: Nodes, store_keys: int) -> AsyncIterator[Target]:
    """Connect to a running cluster through every API."""
    leader = nodes.leader()
    async with AsyncExitStack() as stack:
        redis = [
            Connection(host="127.0.0.1", port=node.raft_port, protocol=2, socket_timeout=TIMEOUT_S)
            for node in (leader, *nodes.followers())
        ]
        for connection in redis:
            stack.push_async_callback(connection.disconnect)
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        channel = await stack.enter_async_context(
            grpc.aio.insecure_channel(leader.etcd_url.removeprefix("http://"), options)
        )
        client = await stack.enter_async_context(AsyncClient(leader.endpoint, timeout=TIMEOUT_S))
        yield Target(nodes, store_keys, redis, channel, client)
