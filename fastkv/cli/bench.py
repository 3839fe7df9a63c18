"""`fastkv bench`: runs the compiled load generator against the leader."""

import asyncio
import contextlib
import re
import signal
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

import click

from fastkv.cli.client_factory import async_client, loadgen_options, selected_db
from fastkv.cli.installation import require_server
from fastkv.cli.options import (
    NumberRange,
    Quantity,
    Seconds,
    consistency_option,
    db_option,
    endpoints_option,
    json_option,
)
from fastkv.cli.output import Exit, ProgressCallback, exit_on_error, fail, print_json, progress_bar
from fastkv.cli.scope import Scope, shard_scope
from fastkv.client import AsyncClient
from fastkv.client.results import ConsistencyName
from fastkv.errors import ChangeRefused, Sharded

LEADER_TIMEOUT_S = 5.0
DEFAULT_COUNT = 100_000
DEFAULT_LIMIT_S = 600.0
WORKLOADS = (
    "writes", "reads", "mixed", "transactions", "ycsb-a", "ycsb-b", "ycsb-c", "ycsb-d", "ycsb-e", "ycsb-f",
)  # fmt: skip
WRITES = {"put", "insert", "modify", "transact"}
KEY_PREFIX = b"key-"
KEY_PATTERN = re.compile(rb"key-[0-9]{12}")
"""The keys that the generator writes."""
DELETE_BATCH = 1000
CLEANUP_TIMEOUT_S = 30.0


@click.command()
@click.option("--workload", type=click.Choice(WORKLOADS), default="writes", show_default=True, metavar="NAME",
              help="writes, reads, mixed (50/50) or transactions (three puts each), on uniformly random keys; or "
              "ycsb-a to ycsb-f.")  # fmt: skip
@click.option("--connections", type=click.IntRange(1, 16_384), default=16, show_default=True,
              help="Number of connections.")  # fmt: skip
@click.option("--depth", type=click.IntRange(1, 65_536), default=16, show_default=True,
              help="Requests in flight per connection.")  # fmt: skip
@click.option("--count", type=click.IntRange(min=1), help=f"Number of operations. [default: {DEFAULT_COUNT}]")
@click.option("--seconds", type=Seconds(min=0, min_open=True), help="Duration, unless --count ends it first.")
@click.option("--rate", type=NumberRange(min=0, min_open=True), metavar="N",
              help="Open-loop load: schedule N operations per second, regardless of responses.")  # fmt: skip
@click.option("--keys", type=click.IntRange(min=1), default=100_000, show_default=True, help="Number of distinct keys.")
@click.option("--value-bytes", type=Quantity("bytes", 0), default=128, show_default=True, help="Size of each value.")
@click.option("--seed", type=click.IntRange(0, (1 << 64) - 1), default=1, show_default=True, help="Random seed.")
@click.option("--fill", "fill_first", is_flag=True, help="Write every key once before the run, so that reads find it.")
@click.option("--keep", is_flag=True, help="Keep the keys that the run creates, for use by later runs.")
@click.option("--replace", is_flag=True, help="Overwrite stored keys that have the benchmark's names, as after --keep.")
@click.option("--redis", is_flag=True, help="Use the Redis protocol (GET, SET, MSET). Not supported for ycsb-e.")
@consistency_option
@db_option()
@endpoints_option
@json_option
@shard_scope(Scope.REFUSED)
def bench(
    workload: str,
    connections: int,
    depth: int,
    count: int | None,
    seconds: float | None,
    rate: float | None,
    keys: int,
    value_bytes: int,
    seed: int,
    fill_first: bool,
    keep: bool,
    replace: bool,
    redis: bool,
    consistency: ConsistencyName,
    endpoints: str,
    as_json: bool,
) -> None:
    """Measure throughput and latency.

    Keys are named key- and 12 digits. Those that the run creates are deleted afterwards. A run that writes refuses to
    start if such a key exists, unless you pass --replace.

    By default the load is closed-loop: each connection keeps --depth requests in flight. Use --connections 1 --depth 1
    to measure the latency of one operation, and higher values to measure throughput. With --rate the load is open-loop:
    operations are scheduled at random times, and latency is measured from the scheduled time, including any wait for a
    connection.

    \b
    Example:
      fastkv bench --workload writes --connections 64 --depth 16 --seconds 5
      fastkv bench --workload ycsb-b --fill --rate 20000 --seconds 30
      fastkv bench --workload reads --fill --count 1000000 --json
      fastkv bench --redis --workload mixed --fill
    """
    require_server()
    from fastkv._core.loadgen.redis_workload import RedisWorkload
    from fastkv._core.loadgen.workload import Workload
    from fastkv.cli.node_status import leader_address
    from fastkv.client.marshalling import consistency_code
    from fastkv.loadgen import runner

    total = count if count is not None else (DEFAULT_COUNT if seconds is None else runner.UNLIMITED_COUNT)
    mix, distribution = runner.MIXES[workload]
    client_options, db = loadgen_options(), selected_db() or 0
    try:
        operations = (RedisWorkload if redis else Workload)(
            mix, distribution=distribution, keys=keys, value_bytes=value_bytes, seed=seed,
            consistency=int(consistency_code(consistency)), db=db,
        )  # fmt: skip
    except ValueError as error:
        fail(str(error), "USAGE", Exit.USAGE, as_json=as_json)
    with exit_on_error(as_json=as_json):
        leader = str(leader_address(endpoints, LEADER_TIMEOUT_S))
        asyncio.run(_require_all_slots(leader))
        if db:      # the client checks that the database exists; the generator does not
            asyncio.run(_current_revision(endpoints))
        writes = fill_first or not WRITES.isdisjoint(mix)
        if writes and not replace:
            asyncio.run(_require_unused_keys(endpoints))
        with deleting_created_keys(endpoints, quiet=as_json) if writes and not keep else contextlib.nullcontext():
            try:
                if fill_first:
                    with progress_bar("fill", quiet=as_json) as report:
                        filled = lambda done: report(done, keys)  # noqa: E731
                        runner.fill(
                            leader, keys=keys, value_bytes=value_bytes, db=db, on_progress=filled, **client_options
                        )
                bound = None if total == runner.UNLIMITED_COUNT else total
                with progress_bar(workload, quiet=as_json) as report:
                    result = runner.run(
                        leader,
                        operations,
                        connections=connections,
                        depth=depth,
                        count=total,
                        rate=rate,
                        max_seconds=seconds if seconds is not None else DEFAULT_LIMIT_S,
                        seed=seed,
                        on_progress=lambda done: report(done, bound),
                        **client_options,
                    )
            except OSError as error:
                fail(f"cannot reach the leader at {leader}: {error}", "NO_LEADER", Exit.UNREACHABLE, as_json=as_json)
            except ValueError as error:
                fail(str(error), "USAGE", Exit.USAGE, as_json=as_json)
            result.update(workload=workload, leader=leader, connections=connections, depth=depth, rate=rate)
            result["protocol"] = "redis" if redis else "fastkv"
            if as_json:
                print_json(result)
            else:
                _show(result, keys, value_bytes)
    sys.exit(_exit_status(result))


async def _require_all_slots(leader: str) -> None:
    async with async_client(leader, timeout=LEADER_TIMEOUT_S) as kv:
        if len((await kv.status()).get("shards", ())) > 1:
            raise Sharded(f"{leader} is one of several shards: measure them with `redis-benchmark --cluster`")


async def _require_unused_keys(endpoints: str) -> None:
    async with async_client(endpoints, timeout=CLEANUP_TIMEOUT_S) as kv:
        async for item in kv.scan(KEY_PREFIX, keys_only=True):
            if KEY_PATTERN.fullmatch(item.key):
                raise ChangeRefused(
                    f"the benchmark would overwrite stored keys such as {item.key.decode()!r}: choose another --db, "
                    "or pass --replace if an earlier run has left them"
                )


def _exit_status(result: dict[str, Any]) -> Exit:
    """Return FAILED if any operation failed, otherwise DONE."""
    failed = sum(result["errors"].values()) + result["lost"] + result["unanswered"] + result["unexpected"]
    failed += result["unsent"]
    return Exit.FAILED if failed else Exit.DONE


def _show(result: dict[str, Any], keys: int, value_bytes: int) -> None:
    load = f"{result['connections']} connections x {result['depth']} in flight"
    if result["protocol"] == "redis":
        load += " as Redis clients"
    if result["rate"]:
        load = f"{result['rate']:,.0f} operations/s scheduled, on at most {load}"
    click.echo(f"{result['workload']} at {result['leader']}: {load}, {keys} keys, values of {value_bytes} bytes")
    click.echo(f"  {result['throughput']:,.0f} operations/s ({result['count']:,} in {result['seconds']:.2f} s)")
    _show_latency(result["latency_us"])
    if len(result["operations"]) > 1:
        for kind, stats in result["operations"].items():
            click.echo(f"  {kind}: {stats['count']:,}")
            _show_latency(stats["latency_us"], "  ")
    for name in ("missing", "forwarded", "lost", "unanswered", "unsent", "unexpected"):
        if result[name]:
            click.echo(f"  {name}: {result[name]:,}")
    for code, number in result["errors"].items():
        click.echo(click.style(f"  {code}: {number:,}", fg="red"))
    click.echo(f"  the generator used {result['cpu_share']:.0%} of a core")


def _show_latency(latency: dict[str, float], indent: str = "") -> None:
    for name, text in (("p50", "p50"), ("p90", "p90"), ("p99", "p99"), ("p999", "p99.9"), ("max", "max")):
        click.echo(f"  {indent}{text:<5} {latency[name]:>12,.0f} µs")


@contextlib.contextmanager
def deleting_created_keys(endpoints: str, *, quiet: bool) -> Iterator[None]:
    """On exit, delete the benchmark keys created inside the block, even after Ctrl-C or SIGTERM."""
    since = asyncio.run(_current_revision(endpoints))
    before = signal.signal(signal.SIGTERM, _exit_on_signal)
    try:
        yield
    except (KeyboardInterrupt, SystemExit):     # after any other error, the cleanup would fail too
        _clean_up(endpoints, since, quiet=quiet)
        raise
    finally:
        signal.signal(signal.SIGTERM, before)
    _clean_up(endpoints, since, quiet=quiet)


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    sys.exit(128 + number)


def _clean_up(endpoints: str, since: int, *, quiet: bool) -> None:
    with progress_bar("delete keys", quiet=quiet) as report:
        asyncio.run(_delete_keys(endpoints, since, report))


async def _current_revision(endpoints: str) -> int:
    """Return the cluster's current revision. Keys created from now on have a higher one."""
    async with async_client(endpoints, timeout=CLEANUP_TIMEOUT_S) as kv:
        scan = kv.scan(limit=1, keys_only=True)
        await scan.next_page()
        return scan.revision or 0


async def _delete_keys(endpoints: str, since: int, report: ProgressCallback) -> None:
    async with async_client(endpoints, timeout=CLEANUP_TIMEOUT_S) as kv:
        # Repeat until none is left: an interrupted run has writes in flight that can commit after the first scan.
        while keys := await _keys_created_after(kv, since):
            for begin in range(0, len(keys), DELETE_BATCH):
                report(begin, len(keys))
                await asyncio.gather(*map(kv.delete, keys[begin : begin + DELETE_BATCH]))


async def _keys_created_after(kv: AsyncClient, since: int) -> list[bytes]:
    items = [item async for item in kv.scan(KEY_PREFIX, keys_only=True) if item.create_revision > since]
    return [item.key for item in items if KEY_PATTERN.fullmatch(item.key)]
