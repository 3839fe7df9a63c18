"""The loads on the Redis API: job queues, streams and a cache. Each verifies its own results."""

import asyncio
import itertools
import random

import redis

from bench.cluster.nodes import Nodes
from bench.soak.connection import RoamingConnection
from bench.soak.jobs import JobLedger
from bench.soak.run import Run
from fastkv.errors import NotDone, OutcomeUnknown

JOBS_PER_S = 25
ENTRIES_PER_S = 25
LOOKUPS_PER_S = 50
CONSUMERS = 2
PAYLOAD_BYTES = 1024
STREAM_LENGTH = 1000
GROUP = "workers"
RECOVER_EVERY = 20
"""How often a stream's consumer rereads its pending entries, which it has if a reply was lost."""
CACHE_DB = 1
CACHE_QUOTA_BYTES = 40 << 20
"""More than the record cache, so that the initial keys fill that too, and the history."""
CACHE_VALUE_BYTES = 1024
CACHE_CAPACITY = CACHE_QUOTA_BYTES // CACHE_VALUE_BYTES
CACHE_KEYS = 8 * CACHE_CAPACITY
FILL_BATCH = 256


def encode_number(number: int, size: int = PAYLOAD_BYTES) -> bytes:
    """Return a value of `size` bytes from which `int` recovers the number."""
    return str(number).encode().ljust(size)


async def run_queue(run: Run, index: int) -> None:
    """Push jobs to a list, and pop them with blocking consumers on other nodes."""
    key, ledger = f"queue:{index}", JobLedger()

    async def produce() -> None:
        async with RoamingConnection(run, index) as connection:
            async for job in run.pace(JOBS_PER_S):
                ledger.submit(job)
                try:
                    await connection.call("LPUSH", key, encode_number(job))
                except (NotDone, OutcomeUnknown) as error:
                    ledger.fail(job, outcome_unknown=isinstance(error, OutcomeUnknown))
                    run.counts["failed requests"] += 1

    async def consume(home: int) -> None:
        async with RoamingConnection(run, home) as connection:
            while True:
                is_last = producer.done()
                try:
                    reply = await connection.send("BRPOP", key, 1)
                except (NotDone, OutcomeUnknown) as error:
                    ledger.unknown_pops += isinstance(error, OutcomeUnknown)
                    run.counts["failed requests"] += 1
                    continue
                if reply:
                    ledger.deliver(int(reply[1]))
                    run.counts["jobs"] += 1
                elif is_last:
                    return

    async with asyncio.TaskGroup() as tasks:
        producer = tasks.create_task(produce())
        for number in range(CONSUMERS):
            tasks.create_task(consume(index + 1 + number))
    run.counts["pops with an unknown outcome"] += ledger.unknown_pops
    run.faults += [f"{key}: {fault}" for fault in ledger.find_faults()]


async def run_stream(run: Run, index: int) -> None:
    """Append to a trimmed stream, and read and acknowledge its entries in a consumer group."""
    key = f"stream:{index}"
    unread: set[int] = set()

    async def produce() -> None:
        async with RoamingConnection(run, index) as connection:
            async for number in run.pace(ENTRIES_PER_S):
                unread.add(number)
                try:
                    await connection.call("XADD", key, "MAXLEN", "~", STREAM_LENGTH, "*", "n", encode_number(number))
                except (NotDone, OutcomeUnknown):
                    unread.discard(number)
                    run.counts["failed requests"] += 1

    async def read(connection: RoamingConnection, consumer: str, after: str) -> int:
        reply = await connection.send("XREADGROUP", "GROUP", GROUP, consumer, "BLOCK", 1000, "STREAMS", key, after)
        entries = reply[0][1] if reply else []
        if entries:
            unread.difference_update(int(fields[1]) for _, fields in entries if fields)     # trimmed: no fields
            acknowledged = await connection.call("XACK", key, GROUP, *(entry_id for entry_id, _ in entries))
            run.counts["stream entries"] += acknowledged
        return len(entries)

    async def consume(home: int) -> None:
        consumer = f"consumer-{home}"
        async with RoamingConnection(run, home) as connection:
            for turn in itertools.count():
                is_last = producer.done()
                try:
                    count = await read(connection, consumer, ">")
                    if is_last or turn % RECOVER_EVERY == 0:
                        count += await read(connection, consumer, "0")
                except (NotDone, OutcomeUnknown):
                    run.counts["failed requests"] += 1
                    continue
                if is_last and not count:
                    return

    async with RoamingConnection(run, index) as control:
        await control.send("XGROUP", "CREATE", key, GROUP, "$", "MKSTREAM")
    async with asyncio.TaskGroup() as tasks:
        producer = tasks.create_task(produce())
        for number in range(CONSUMERS):
            tasks.create_task(consume(index + 1 + number))
    async with control:
        length, (pending, *_) = await control.send("XLEN", key), await control.send("XPENDING", key, GROUP)
    if unread or pending or length > 2 * STREAM_LENGTH:
        run.faults.append(f"{key}: of its entries, {len(unread)} were lost, {pending} are pending and {length} remain")


def fill_cache(nodes: Nodes) -> None:
    """Set the cache's quota and reach it, so that the warm-up need not."""
    with redis.Redis("127.0.0.1", nodes.leader().raft_port, db=CACHE_DB, protocol=2) as client:
        client.config_set("maxmemory-policy", "allkeys-lru")
        client.config_set("maxmemory", CACHE_QUOTA_BYTES)
        for start in range(0, CACHE_CAPACITY, FILL_BATCH):
            numbers = range(start, start + FILL_BATCH)
            client.mset({f"cache:{number}": encode_number(number, CACHE_VALUE_BYTES) for number in numbers})


async def run_cache(run: Run, index: int) -> None:
    """Read keys with a skewed distribution, and write those that are missing."""
    generator = random.Random(index)
    async with RoamingConnection(run, index, CACHE_DB) as connection:
        async for _ in run.pace(LOOKUPS_PER_S):
            number = int(CACHE_KEYS * generator.random() ** 3)
            key, value = f"cache:{number}", encode_number(number, CACHE_VALUE_BYTES)
            try:
                found = await connection.call("GET", key)
                if found is None:
                    await connection.call("SET", key, value)
            except (NotDone, OutcomeUnknown):
                run.counts["failed requests"] += 1
                continue
            run.counts["cache misses" if found is None else "cache hits"] += 1
            if found not in (None, value):
                run.faults.append(f"{key} has the wrong value {found[:20]!r}")
