"""Redis commands of each type, executed in batches as on a leader. The times include applying the entries."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from bench.cluster.redis_loads import LIMITER, LIMITER_SHA
from bench.micro.data import TableState, no_store
from bench.micro.engine import BareEngine
from bench.micro.measure import Measure
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.executor import Executor
from fastkv._core.redis.requests import CommandBatch
from fastkv._core.state.apply import Table

BATCH = 256
"""Both the commands in a batch, and the keys or elements that exist before it."""
VALUE = "v" * 128

SET = f"SET {{key}} {VALUE} EX 60"
HSET = f"HSET {{key}} {{old}} {VALUE}"
LPUSH = f"LPUSH {{key}} {VALUE}"
SADD = "SADD {key} {old}"
ZADD = "ZADD {key} {number} {old}"
XADD = f"XADD {{key}} * field {VALUE}"
COMMANDS: dict[str, tuple[str, str, bytes | tuple[bytes, ...]]] = {
    "set_nx": (SET, f"SET {{new}} {VALUE} NX PX 60000", b"+OK"),
    "expire": (SET, "EXPIRE {key} 1{number}", b":1\r"),
    "ttl": (SET, "TTL {key}", b":60\r"),
    "mget": (SET, "MGET" + " {key}" * 10, b"*10\r\n$128"),
    "hset": (HSET, f"HSET {{key}} {{new}} {VALUE}", b":1\r"),
    "hget": (HSET, "HGET {key} {old}", b"$128"),
    "lpush": (LPUSH, LPUSH, b":"),
    "rpop": (LPUSH, "RPOP {key}", b"$128"),
    "sadd": (SADD, "SADD {key} {new}", b":1\r"),
    "zadd": (ZADD, "ZADD {key} {number} {new}", b":1\r"),
    "zscore": (ZADD, "ZSCORE {key} {old}", (b"$1", b"$2", b"$3")),
    "zpopmin": (ZADD, "ZPOPMIN {key}", b"*2"),
    "xadd": (XADD, XADD, b"$"),
    "script": ("INCR {key}", f"EVALSHA {LIMITER_SHA} 1 {{key}} 60 1000", b":1\r"),
}
"""The command that creates the data, the measured command, and how each of its replies starts."""


class Requests:
    """A batch that repeats a command, on one key or on a different key each time."""

    def __init__(self, line: str, hot: bool) -> None:
        self.replies: list[bytes] = []
        self._outbox, self._batch = Outbox(), CommandBatch()
        sink = CallbackSink(self._outbox, _reraise)
        for number in range(BATCH):
            key = f"key:{0 if hot else number:012d}"
            text = line.format(key=key, old=f"old:{number:012d}", new=f"new:{number:012d}", number=number)
            self._batch.add(sink, sink.expect(self._receive), [text.encode().split()])
        self.data = self._batch.data

    def _receive(self, status: int, flags: int, revision: int, reply: bytes) -> None:
        self.replies.append(reply)

    def deliver(self, outcomes: Iterable[tuple[int, int, bytes]]) -> None:
        for first, count, replies in outcomes:
            self._batch.deliver(replies, first, count)
        self._outbox.flush()


def _reraise(error: BaseException) -> None:
    raise error


@pytest.mark.parametrize("keys", ["many", "hot"])
@pytest.mark.parametrize("name", COMMANDS)
def bench_run(measure: Measure, name: str, keys: str) -> None:
    """Execute and apply a batch of one command. Time per command."""
    create, line, expected = COMMANDS[name]
    existing, requests = Requests(create, keys == "hot"), Requests(line, keys == "hot")

    def filled() -> BareEngine:
        bare = BareEngine(TableState(Table(no_store)))
        bare.engine.scripts.add(LIMITER.encode())
        bare.execute(existing.data)
        return bare

    requests.deliver(measure.fresh(lambda bare: bare.execute(requests.data), filled, operations=BATCH))
    assert len(requests.replies) == BATCH
    assert all(reply.startswith(expected) for reply in requests.replies), requests.replies[0]


def bench_idle(measure: Measure) -> None:
    """Run the executor when it has nothing to do."""
    executor = Executor(BareEngine(TableState(Table(no_store))).engine)
    assert measure.repeat(lambda: executor.run(1)) is None
