"""Measure the leader's CPU time per pipelined Redis command, beside that of one Valkey with `appendfsync always`.

    python -m bench.cluster.redis_cpu --valkey ../valkey/src/valkey-server

The loads are those of `bench.cluster.redis_commands`, with 50 connections, pipelines of 16, and many keys. MULTI is a
transaction of HSET and LPUSH. BRPOP always finds an element. PUBLISH has 100 subscribers on the same server.

Each command gets new servers, which take turns with equal numbers of commands. The *event loop* is the main thread,
which limits the throughput. *All threads* include the log's writer, and the checkpoints that fall into a turn.
"""

import argparse
import random
import selectors
import socket
import statistics
import sys
from contextlib import ExitStack
from pathlib import Path

import hiredis

from bench.cluster import common
from bench.cluster.redis_commands import serving
from bench.cluster.redis_loads import COMMANDS, CONNECTIONS, PIPELINE, VALUE, Load, Target
from bench.compare.system import BenchmarkError

NAMES = ("set", "hset", "lpush", "rpop", "sadd", "zadd", "zpopmin", "xadd", "multi", "brpop", "publish")
SUBSCRIBERS = 100
TIMEOUT_S = 60


def encode(*lines: str) -> bytes:
    """Encode commands in RESP."""
    return b"".join(hiredis.pack_command(tuple(line.split())) for line in lines)


def connect(stack: ExitStack, target: Target, count: int) -> list[socket.socket]:
    """Open connections that `stack` closes."""
    return [stack.enter_context(socket.create_connection(("127.0.0.1", target.port), TIMEOUT_S)) for _ in range(count)]


def exchange(target: Target, pipelines: list[bytes], reply_lines: int, awaited: dict[socket.socket, int]) -> None:
    """Send pipelines on all connections, and also read a number of lines from each of the `awaited` sockets."""
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        senders = connect(stack, target, CONNECTIONS)
        left = awaited | dict.fromkeys(senders, reply_lines)
        for each in left:
            selector.register(each, selectors.EVENT_READ, each)
        with target.timed():
            for sender in senders:
                sender.sendall(pipelines.pop())
            while left:
                if not (events := selector.select(TIMEOUT_S)):
                    raise BenchmarkError(f"{len(left)} connections did not get all replies")
                for each in (key.data for key, _ in events):
                    data = each.recv(1 << 18)
                    if not data or b"-" in data:
                        raise BenchmarkError(f"unexpected reply: {data[:200]!r}")
                    left[each] -= data.count(b"\n")
                    if not left[each] and pipelines and each not in awaited:
                        each.sendall(pipelines.pop())
                        left[each] = reply_lines
                    elif not left[each]:
                        del left[each]


def run(target: Target, name: str, count: int, keys: int) -> None:
    """Execute a command `count` times."""
    if name == "multi":
        names = [f"{random.randrange(keys):012d}" for _ in range(count)]
        each = [encode("MULTI", f"HSET hst:{n} state {n}", f"LPUSH psh:{n} {VALUE}", "EXEC") for n in names]
        exchange(target, [b"".join(each[at : at + PIPELINE]) for at in range(0, count, PIPELINE)], 6 * PIPELINE, {})
    elif name == "publish":
        with ExitStack() as stack:
            subscribers = connect(stack, target, SUBSCRIBERS)
            for subscriber in subscribers:
                subscriber.sendall(encode("SUBSCRIBE news"))
                subscriber.recv(1024)
            pipelines = [encode(f"PUBLISH news {VALUE}") * PIPELINE] * (count // PIPELINE)
            exchange(target, pipelines, PIPELINE, dict.fromkeys(subscribers, 7 * count))
    else:
        target.run(Load(COMMANDS[name], False, PIPELINE), count)


def measure(name: str, options: argparse.Namespace) -> dict[str, list[tuple[float, float]]]:
    """Return the microseconds per command of the event loop and of all threads, for each system and round."""
    in_flight = CONNECTIONS * PIPELINE
    count = max(1, options.count // in_flight // (10 if name == "publish" else 1)) * in_flight
    with ExitStack() as stack:
        ours = "earlier" if options.earlier else "fastkv"
        targets = {system: stack.enter_context(serving(system, options)) for system in (ours, "valkey")}
        times: dict[str, list[tuple[float, float]]] = {system: [] for system in targets}
        for number in range(options.rounds):
            for system in list(targets)[:: -1 if number % 2 else 1]:
                run(targets[system], name, count, options.keys)
                loop_s, all_s = targets[system].cpu_s
                times[system].append((1e6 * loop_s / count, 1e6 * all_s / count))
    return times


def main() -> int:
    """Print a table row for each command."""
    parser = common.make_parser("redis_cpu", __doc__, rounds=9)
    parser.add_argument("--count", type=int, default=40_000, help="commands in a turn (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=5000, help="(default: %(default)s)")
    parser.add_argument("--commands", default=",".join(NAMES), help="(default: %(default)s)")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    parser.add_argument("--earlier", type=Path, metavar="CHECKOUT", help="measure this checkout instead")
    options = parser.parse_args()
    if unknown := set(options.commands.split(",")).difference(NAMES):
        parser.error(f"unknown --commands: {', '.join(sorted(unknown))}; choose from {', '.join(NAMES)}")
    options.valkey = common.find_valkey(parser, options.valkey)
    print("| Command | Event loop, µs | Valkey, µs | Ratio | Ratio for all threads |\n|---|---:|---:|---:|---:|")
    with common.record_results(options) as results:
        for name in options.commands.split(","):
            results[name] = measure(name, options)
            ours, theirs = results[name].values()
            medians = [statistics.median(loop for loop, _ in each) for each in (ours, theirs)]
            ratio = statistics.median(one[0] / other[0] for one, other in zip(ours, theirs, strict=True))
            whole = sum(each[1] for each in ours) / sum(each[1] for each in theirs)
            print(f"| {name.upper()} | {medians[0]:.1f} | {medians[1]:.1f} | {ratio:.2f} | {whole:.2f} |", flush=True)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(f"error: {error}")
