"""What libraries do with scripts and transactions, by redis-py over a socket."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from hashlib import sha1

import pytest
import redis.asyncio
import uvloop
from redis.exceptions import LockNotOwnedError, NoScriptError, ResponseError, WatchError

from fastkv.api.redis.commands.scripts import CHANNEL
from tests.api.redis.served import Served, serving

Redis = redis.asyncio.Redis

COUNTER = """
redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
return {redis.call('incrby', KEYS[1], ARGV[1]), redis.call('pttl', KEYS[1])}
"""
"""As rate limiters have it."""


@asynccontextmanager
async def connected(served: Served) -> AsyncIterator[Redis]:
    port = served.port
    async with Redis(host="127.0.0.1", port=port) as client:
        yield client


def run(test: Callable[[Redis], Awaitable[None]]) -> None:
    async def main() -> None:
        async with serving() as served, connected(served) as client:
            await asyncio.wait_for(test(client), 60)

    uvloop.run(main())


def test_a_lock() -> None:
    async def test(client: Redis) -> None:
        mine, other = client.lock("job", timeout=10), client.lock("job", timeout=10, blocking=False)
        assert await mine.acquire()
        assert not await other.acquire()
        assert await mine.extend(20)
        assert 25_000 < await client.pttl("job") <= 30_000
        assert await mine.reacquire()
        await client.set("job", "somebody else's")
        with pytest.raises(LockNotOwnedError):
            await mine.release()
        await client.delete("job")
        async with client.lock("job", timeout=10):
            assert await client.exists("job")
        assert not await client.exists("job")

    run(test)


def test_a_rate_limiter_with_concurrent_clients() -> None:
    async def test(client: Redis) -> None:
        await client.script_flush()
        limit = client.register_script(COUNTER)
        answers = await asyncio.gather(*(limit(keys=["ip"], args=[1, 10]) for _ in range(50)))
        assert sorted(count for count, _ in answers) == list(range(1, 51))
        assert all(9_000 < ttl_ms <= 10_000 for _, ttl_ms in answers)

    run(test)


def test_a_pipeline_of_thousands_is_one_transaction() -> None:
    async def test(client: Redis) -> None:
        async with client.pipeline() as pipe:
            for number in range(5000):
                pipe.set(f"key:{number}", number)
            pipe.incr("key:7")
            assert (await pipe.execute())[-2:] == [True, 8]
        assert await client.mget([f"key:{number}" for number in range(5000)]) == [
            b"%d" % (8 if number == 7 else number) for number in range(5000)
        ]
        assert await client.delete(*(f"key:{number}" for number in range(5000))) == 5000

    run(test)


def test_a_watched_key_that_changes() -> None:
    async def test(client: Redis) -> None:
        await client.set("stock", 5)
        async with client.pipeline() as pipe:
            await pipe.watch("stock")
            left = int(await pipe.get("stock"))
            await client.decr("stock")
            pipe.multi()
            pipe.set("stock", left - 1)
            with pytest.raises(WatchError):
                await pipe.execute()

        async def take(pipe) -> None:
            left = int(await pipe.get("stock"))
            pipe.multi()
            pipe.set("stock", left - 1)

        await asyncio.gather(*(client.transaction(take, "stock") for _ in range(4)))
        assert await client.get("stock") == b"0"

    run(test)


def test_an_error_in_a_script_names_it() -> None:
    async def test(client: Redis) -> None:
        await client.set("k", "text")
        with pytest.raises(ResponseError, match=r"not an integer or out of range script: \w+, on @user_script:1"):
            await client.eval("return redis.call('incr', KEYS[1])", 1, "k")

    run(test)


def test_a_script_that_another_node_has_loaded() -> None:
    async def main() -> None:
        async with serving() as served, connected(served) as client:
            with pytest.raises(NoScriptError):
                await client.evalsha("48c322756a8f17d10cb4dc814bd0c39c8ab2b9f8", 0)
            served.service.receive_published(CHANNEL, b"return 'from there'", 0)
            assert await client.evalsha(sha1(b"return 'from there'").hexdigest(), 0) == b"from there"

    uvloop.run(main())
