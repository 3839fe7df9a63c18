"""Recipes whose keys another client deletes or replaces. The TTL is so long that no keep-alive can reveal that."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

import fastkv
from tests.client.relay import Relay
from tests.framework.cluster import eventually, running_cluster

TTL_S = 3600


def take_job(kv):
    kv.queue("r").put("job")
    return kv.queue("r").take(ttl=TTL_S)


RECIPES = {
    "lock": lambda kv: kv.lock("r", ttl=TTL_S),
    "semaphore": lambda kv: kv.semaphore("r", 2, ttl=TTL_S),
    "election": lambda kv: kv.election("r").campaign("a", ttl=TTL_S),
    "queue": take_job,
}


def redis_client(node: Relay) -> redis.Redis:
    return redis.Redis(port=node.real.raft_port)


@pytest.mark.parametrize("recipe", RECIPES.values(), ids=RECIPES)
def test_every_holder_learns_of_a_flush(node: Relay, recipe: Callable) -> None:
    with node.bypass() as kv, redis_client(node) as other:
        first = recipe(kv).__enter__()
        other.flushdb()
        with recipe(kv) as second:
            assert second.token > first.token
            eventually(lambda: not first.left, within_s=60, what="the loss")
            with pytest.raises(fastkv.LockLost):
                first.check()
            with pytest.raises(fastkv.LockLost):
                first.__exit__(None, None, None)
            second.check()


@pytest.mark.parametrize("command", ["FLUSHALL", "DEL {}", "SET {} other", "RENAME {} a", "MOVE {} 1", "EXPIRE {} 0"])
async def test_any_change_of_the_key_cancels_the_block(node: Relay, kv: fastkv.AsyncClient, command: str) -> None:
    async def hold() -> None:
        async with kv.lock("r", ttl=TTL_S) as lock:
            with redis_client(node) as other:
                other.execute_command(*command.format(lock.key.decode()).split())
            await asyncio.Event().wait()

    with pytest.raises(fastkv.LockLost):
        await hold()
    with redis_client(node) as other:
        other.flushall()


def test_a_holder_that_cannot_watch_reads_its_key(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, 1, settings={"limits": {"watches": 0}}, in_process=True) as cluster,
        fastkv.connect(cluster.endpoints) as kv,
        kv.lock("kept", ttl=TTL_S) as kept,
    ):
        released, checked = kv.lock("released", ttl=TTL_S).__enter__(), kv.lock("checked", ttl=TTL_S).__enter__()
        kv.delete(released.key)
        with pytest.raises(fastkv.LockLost):
            released.release()
        kv.delete(checked.key)
        eventually(lambda: not checked.left, within_s=60, what="the loss")
        kept.check()


async def test_a_waiter_whose_key_was_deleted_queues_again(kv: fastkv.AsyncClient) -> None:
    line = "fastkv/lock/r#line/"
    async with kv.lock("r", ttl=TTL_S) as lock, kv.watch(prefix=line) as changes:
        await kv.put(line + "0", "an earlier waiter")
        waiting = asyncio.create_task(kv.lock("r", ttl=TTL_S).acquire())
        ticket = [await anext(changes) for _ in range(2)][-1].key
        await kv.delete_prefix(line)
        assert [(change := await anext(changes)).kind for _ in range(3)] == ["delete", "delete", "put"]
        assert change.key == ticket
        lock.check()
        waiting.cancel()
        await asyncio.wait((waiting,))


async def test_a_flush_does_not_open_a_barrier(node: Relay, kv: fastkv.AsyncClient) -> None:
    barrier = kv.barrier("r", 2, ttl=TTL_S)
    async with kv.watch(prefix="fastkv/barrier/") as changes:
        first = asyncio.create_task(barrier.wait())
        await anext(changes)
        with redis_client(node) as other:
            other.flushdb()
        assert [(await anext(changes)).kind for _ in range(2)] == ["delete", "put"]
        assert not first.done()
    assert await barrier.wait() == await first


def test_a_queue_whose_counter_was_deleted_overwrites_no_item(node: Relay) -> None:
    with node.bypass() as kv, ExitStack() as jobs:
        queue = kv.queue("r")
        queue.put("first")
        kv.delete("fastkv/queue/r#last")
        queue.put("second")
        assert [jobs.enter_context(queue.take(wait=0)).value for _ in range(2)] == [b"first", b"second"]
