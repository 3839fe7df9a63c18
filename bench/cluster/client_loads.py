"""Run one load with the Python client against a running cluster. `bench.cluster.client` starts this as a subprocess.

    python client_loads.py ENDPOINTS LOAD SECONDS KEYS

Prints the number of operations, the elapsed time and this process's CPU time. It imports nothing from `bench`, so it
can measure the client of another checkout selected by PYTHONPATH.
"""

import asyncio
import json
import resource
import sys
import time
from collections import deque
from collections.abc import Awaitable, Callable

import uvloop

import fastkv

TASKS = 64
CHUNK = 1000
VALUE = b"v" * 128


async def in_tasks(seconds: float, keys: list[str], call: Callable[[str], Awaitable[object]]) -> int:
    """Run `call` from 64 tasks, each with one call in flight, and return the number of calls."""
    until = time.monotonic() + seconds
    done = 0

    async def work(number: int) -> None:
        nonlocal done
        while time.monotonic() < until:
            await call(keys[number % len(keys)])
            number += TASKS
            done += 1

    await asyncio.gather(*(work(number) for number in range(TASKS)))
    return done


async def put(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Run puts from 64 tasks."""
    return await in_tasks(seconds, keys, lambda name: kv.put(name, VALUE))


async def get(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Run gets from 64 tasks."""
    return await in_tasks(seconds, keys, kv.get)


async def gather(kv: fastkv.AsyncClient | NullClient, seconds: float, keys: list[str]) -> int:
    """Run all puts in one gather."""
    await asyncio.gather(*(kv.put(key, VALUE) for key in keys))
    return len(keys)


async def chunks(kv: fastkv.AsyncClient | NullClient, seconds: float, keys: list[str]) -> int:
    """Run all puts, 1,000 per gather."""
    for first in range(0, len(keys), CHUNK):
        await asyncio.gather(*(kv.put(key, VALUE) for key in keys[first : first + CHUNK]))
    return len(keys)


class NullClient:
    """A client that sends nothing and only awaits a future, to measure the overhead of asyncio itself."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[asyncio.Future[int]] = deque()

    async def put(self, key: str, value: bytes) -> int:
        """Wait for a later event-loop iteration."""
        if not self._waiting:
            self._loop.call_soon(self._resolve)
        self._waiting.append(future := self._loop.create_future())
        return await future

    def _resolve(self) -> None:
        for _ in range(min(CHUNK, len(self._waiting))):
            self._waiting.popleft().set_result(1)
        if self._waiting:
            self._loop.call_soon(self._resolve)


async def bare_gather(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Run `gather` without fastkv."""
    return await gather(NullClient(), seconds, keys)


async def bare_chunks(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Run `chunks` without fastkv."""
    return await chunks(NullClient(), seconds, keys)


async def put_many(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Write all keys with one call of `put_many`."""
    return (await kv.put_many([(key, VALUE) for key in keys])).keys


async def get_many(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Read all keys with one call of `get_many`."""
    return len([item for item in await kv.get_many(keys) if item])


async def scan(kv: fastkv.AsyncClient, seconds: float, keys: list[str]) -> int:
    """Iterate over all items."""
    return len([None async for _ in kv.scan()])


LOADS = {
    load.__name__.replace("_", "-"): load
    for load in (put, get, gather, chunks, bare_gather, bare_chunks, put_many, get_many, scan)
}


async def measured(endpoints: str, load: str, seconds: float, count: int) -> dict[str, float]:
    """Measure one load on `count` keys of 16 bytes, after a warm-up that connects and opens a session."""
    keys = [f"key-{number:012}" for number in range(count)]
    async with fastkv.AsyncClient(endpoints) as kv:
        await asyncio.gather(*(kv.put(key, VALUE) for key in keys[:TASKS]))
        began, used = time.monotonic(), cpu_seconds()
        done = await LOADS[load](kv, seconds, keys)
        return {"done": done, "seconds": time.monotonic() - began, "cpu_seconds": cpu_seconds() - used}


def scan_synchronously(endpoints: str) -> dict[str, float]:
    """Measure a scan with the synchronous client."""
    with fastkv.connect(endpoints) as kv:
        began, used = time.monotonic(), cpu_seconds()
        done = sum(1 for _ in kv.scan())
        return {"done": done, "seconds": time.monotonic() - began, "cpu_seconds": cpu_seconds() - used}


def cpu_seconds() -> float:
    """Return this process's CPU time."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def main() -> None:
    """Run the load and print the result as JSON."""
    endpoints, load, seconds, keys = sys.argv[1:]
    if load == "sync-scan":
        found = scan_synchronously(endpoints)
    else:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            found = runner.run(measured(endpoints, load, float(seconds), int(keys)))
    print(json.dumps(found))


if __name__ == "__main__":
    main()
