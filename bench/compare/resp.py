"""The `resp-*` loads: Redis commands, which fastkv's load generator sends to every system in the same way.

A connection sends a pipeline, and waits for all its replies. The generator checks each reply.
"""

import hashlib
import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from bench.compare.loads import Data, Load
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import Servers

DATA = Data(5000, 100)
"""The default number of keys, members or waiting jobs, and the size of a value."""
NUMBER = f"\0{0:011}"
"""The generator replaces this with the number of the command."""
FIELDS = 10
FILL_PIPELINE = 100
FILL_CONNECTIONS = 8
WARM_UP_SHARE = 0.2

ADD_JOB = """
local id = redis.call('INCR', KEYS[3])
redis.call('HSET', 'job:' .. id, 'name', 'send', 'data', ARGV[1], 'attempts', 0)
redis.call('LPUSH', KEYS[1], id)
redis.call('ZADD', KEYS[4], 0, 'ready')
redis.call('XADD', KEYS[2], 'MAXLEN', '~', 10000, '*', 'event', 'added', 'job', id)
return id
"""
FINISH_JOB = """
local id = redis.call('RPOP', KEYS[1])
local data = redis.call('HGET', 'job:' .. id, 'data')
redis.call('DEL', 'job:' .. id)
redis.call('INCR', KEYS[3])
redis.call('XADD', KEYS[2], 'MAXLEN', '~', 10000, '*', 'event', 'completed', 'job', id)
return data
"""

RANDOM_BYTES = "\0" + "9" * 11
"""A placeholder that the generator replaces with twelve random bytes."""

_seeds = itertools.count(1)     # a repeated seed would write the values that the keys already have


@dataclass(frozen=True, slots=True)
class Commands:
    """The commands of a load, as words that spaces separate."""

    fill: str
    """Runs once for each key before the load."""
    measured: Sequence[str]
    """These take turns."""
    scripts: Sequence[str] = ()


def random_below(limit: int) -> str:
    """Return a placeholder that the generator replaces with a random number of twelve digits."""
    return f"\0{limit:011}"


def commands_of(operation: str, data: Data) -> Commands:
    """Return the commands of a load. Nearly every write changes a value, and the data does not grow without bound."""
    key = random_below(data.keys)
    score = random_below(10**10)
    value = (RANDOM_BYTES * (data.value_bytes // 12) if data.is_random else score).ljust(data.value_bytes, "v")
    fields = " ".join(f"{number:012} {value}" for number in range(FIELDS))
    xadd = f"XADD stream MAXLEN ~ 10000 * field {value}"
    add_job = f"EVALSHA {_digest(ADD_JOB)} 4 jobs:waiting jobs:events jobs:id jobs:marker {value}"
    finish_job = f"EVALSHA {_digest(FINISH_JOB)} 3 jobs:waiting jobs:events jobs:completed"
    loads: Mapping[str, Commands] = {
        "resp-set": Commands(f"SET key:{NUMBER} {value}", [f"SET key:{key} {value}"]),
        "resp-get": Commands(f"SET key:{NUMBER} {value}", [f"GET key:{key}"]),
        "resp-hset": Commands(f"HSET hash:{NUMBER} {fields}", [f"HSET hash:{key} {random_below(FIELDS)} {value}"]),
        "resp-list": Commands(f"LPUSH list {value}", [f"LPUSH list {value}", "RPOP list"]),
        "resp-xadd": Commands(xadd, [xadd]),
        "resp-zadd": Commands(f"ZADD scores {score} member:{NUMBER}", [f"ZADD scores {score} member:{key}"]),
        "resp-queue": Commands(add_job, [add_job, finish_job], [ADD_JOB, FINISH_JOB]),
    }
    return loads[operation]


def _digest(script: str) -> str:
    return hashlib.sha1(script.encode(), usedforsecurity=False).hexdigest()


def send(
    port: int, commands: Sequence[Sequence[str | bytes]], *, pipeline: int = 1, waits: bool = False, first: int = 0,
    **options: Any,
) -> dict[str, Any]:  # fmt: skip
    """Run the generator with the options of `runner.run`, and return its result, which counts pipelines."""
    from fastkv._core.loadgen.redis_workload import CommandWorkload  # imported late, to work without a build
    from fastkv.loadgen import runner
    from fastkv.wire.resp import encode_command

    seed = next(_seeds)
    encoded = [encode_command(words) for words in commands]
    workload = CommandWorkload(encoded, pipeline=pipeline, waits=waits, first=first, seed=seed)
    return runner.run(f"127.0.0.1:{port}", workload, **{"count": runner.UNLIMITED_COUNT, "seed": seed, **options})


def failures(result: Mapping[str, Any]) -> int:
    """Return the number of requests that were sent and did not succeed."""
    return int(result["count"] - result["ok"] + result["lost"] + result["unanswered"] + result["unexpected"])


def checked(result: dict[str, Any]) -> dict[str, Any]:
    """Return a result of `send`. Raises BenchmarkError unless every request has succeeded."""
    if failures(result) or not result["ok"]:
        counts = {name: result[name] for name in ("ok", "errors", "missing", "lost", "unanswered", "unexpected")}
        raise BenchmarkError(f"requests failed, found no data, or reached no replica: {counts}")
    return result


def fill(port: int, commands: Commands, numbers: range, *, waits: bool = False) -> None:
    """Load the scripts, and create the keys with these numbers. Raises BenchmarkError."""
    for script in commands.scripts:
        checked(send(port, [["SCRIPT", "LOAD", script]], count=1))
    pipeline = math.gcd(len(numbers), FILL_PIPELINE)
    count = len(numbers) // pipeline
    result = send(
        port, [commands.fill.split()], pipeline=pipeline, waits=waits, first=numbers.start, count=count,
        connections=FILL_CONNECTIONS, max_seconds=600,
    )  # fmt: skip
    if checked(result)["ok"] != count:
        raise BenchmarkError("storing the initial keys timed out")


def run(port: int, servers: Servers, load: Load, data: Data, seconds: float, *, waits: bool = False) -> Measurement:
    """Warm up, and run a load on filled data. With `waits`, `WAIT 1 0` follows each pipeline of writes.

    The latencies are those of whole pipelines. Raises BenchmarkError if a request fails.
    """
    commands = [line.split() for line in commands_of(load.operation, data).measured]
    waits = waits and not load.reads
    generate = partial(send, port, commands, pipeline=load.depth, waits=waits, connections=load.connections)
    checked(generate(max_seconds=WARM_UP_SHARE * seconds))
    cpu = servers.cpu_seconds()
    result = checked(generate(max_seconds=seconds))
    latency = result["latency_us"]
    return Measurement(
        throughput=result["throughput"] * load.depth,
        p50_us=latency["p50"],
        p99_us=latency["p99"],
        p999_us=latency["p999"],
        failed=0,
        operations=result["ok"] * load.depth,
        seconds=result["seconds"],
        tool_cpu_seconds=result["cpu_seconds"],
        server_cpu_seconds={name: now - cpu[name] for name, now in servers.cpu_seconds().items()},
    )


def fill_and_run(
    port: int, servers: Servers, load: Load, data: Data, seconds: float, *, waits: bool = False
) -> Measurement:
    """Create a load's data on a new server, and run the load."""
    fill(port, commands_of(load.operation, data), range(data.keys), waits=waits)
    return run(port, servers, load, data, seconds, waits=waits)
