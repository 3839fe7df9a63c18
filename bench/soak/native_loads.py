"""The loads on the binary API: leases and watches. Each verifies its own results."""

import asyncio

import fastkv
from bench.soak.run import Run
from fastkv.errors import LeaseNotFound, NotDone, OutcomeUnknown

LEASES_PER_S = 5
LEASE_TTL_S = 3.0
KEEP_ALIVES = 4
"""One per second, so a lease outlives its first TTL."""
CHANGES_PER_S = 50
COUNTERS = tuple(f"watched/{number}" for number in range(10))
REOPEN_S = 20.0
TIMEOUT_S = 15.0


async def run_leases(run: Run) -> None:
    """Grant leases at a steady rate, and check at the end that all are gone, with their keys."""
    async with fastkv.AsyncClient(run.nodes.endpoints, timeout=TIMEOUT_S) as client:
        async with asyncio.TaskGroup() as tasks:
            async for number in run.pace(LEASES_PER_S):
                tasks.create_task(hold_lease(run, client, number))

        async def are_gone() -> bool:
            return not (await client.leases()).leases and not await client.scan(prefix="leased/").next_page()

        await run.expect_soon(are_gone, "leases or their keys have not expired")


async def hold_lease(run: Run, client: fastkv.AsyncClient, number: int) -> None:
    """Keep a lease with one key alive for a while. Revoke every other lease, and let the rest expire."""
    key, renewed_s = f"leased/{number}", run.elapsed_s
    try:
        lease = await run.time_request(client.grant(LEASE_TTL_S))
        await run.time_request(client.put(key, "held", lease=lease))
        for _ in range(KEEP_ALIVES):
            await asyncio.sleep(1)
            sent_s = run.elapsed_s
            await run.time_request(client.keep_alive(lease))
            renewed_s = sent_s
        if not await run.time_request(client.get(key)):
            raise LeaseNotFound(f"{key} does not exist")
        if number % 2:
            await run.time_request(client.revoke(lease))
        run.counts["leases"] += 1
    except LeaseNotFound as error:
        run.counts["lost leases"] += 1
        if (age_s := run.elapsed_s - renewed_s) < LEASE_TTL_S:
            run.faults.append(f"the lease of {key} ended only {age_s:.2f} s after its renewal: {error}")
    except (NotDone, OutcomeUnknown):
        run.counts["failed requests"] += 1


async def run_watches(run: Run) -> None:
    """Increment counters, and check that a watcher on each node sees every value once and in order."""
    seen = [dict.fromkeys(COUNTERS, 0) for _ in run.nodes.nodes]
    async with fastkv.AsyncClient(run.nodes.endpoints, timeout=TIMEOUT_S) as client, asyncio.TaskGroup() as tasks:
        written = await client.put_many(dict.fromkeys(COUNTERS, "0"))
        watchers = [
            tasks.create_task(watch_counters(run, home, written.revision, values)) for home, values in enumerate(seen)
        ]
        async for number in run.pace(CHANGES_PER_S):
            try:
                await run.time_request(client.incr(COUNTERS[number % len(COUNTERS)]))
            except (NotDone, OutcomeUnknown):
                run.counts["failed requests"] += 1

        async def have_caught_up() -> bool:
            stored = {item.key.decode(): int(item.value) async for item in client.scan(prefix="watched/")}
            return all(values == stored for values in seen)

        await run.expect_soon(have_caught_up, "a watcher has not received the last changes")
        for watcher in watchers:
            watcher.cancel()


async def watch_counters(run: Run, home: int, revision: int, values: dict[str, int]) -> None:
    """Follow the counters in `values` until cancelled. Reconnect regularly, to return to a node that has restarted."""
    addresses = run.nodes.endpoints.split(",")
    while True:
        async with (
            fastkv.AsyncClient(addresses[home:] + addresses[:home], follow_leader=False, timeout=TIMEOUT_S) as client,
            client.watch(prefix="watched/", after=revision) as watch,
        ):
            until_s = run.elapsed_s + REOPEN_S
            while run.elapsed_s < until_s:
                for change in await watch.next_page(timeout=1):
                    key, value, revision = change.key.decode(), int(change.value), change.revision
                    if value != values[key] + 1:
                        run.faults.append(f"a watcher of {key} received {value} after {values[key]}")
                    values[key] = value
                    run.counts["watch events"] += 1
