"""A state machine with the Redis engine on a real store, which tests drive without a log or an event loop."""

import random
from pathlib import Path
from typing import Any

from fastkv._core.codes import Kind, LeaseOp
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import EntryBatch
from fastkv.model.raft_log_types import Segment
from fastkv.wire.transactions import encode_lease_argument
from tests.core.redis.local import LocalEngine
from tests.kv.machine import Driver, segment
from tests.storage.stores import OpenStore


class RedisOnStore(Driver):
    """`redis` executes commands, and `log` collects the applied entries."""

    def __init__(self, path: Path, verify_bytes: int = 1 << 40, **options: Any) -> None:
        self.opened = OpenStore(path, verify_bytes=verify_bytes)
        super().__init__(self.opened.store, **options)
        self.log: list[Segment] = []
        self.redis = LocalEngine(tables=(self.table, None))
        self.redis.apply = self._apply_batch
        self.redis.now_ms = max(self.redis.now_ms, self.table.leases.time_ms)
        self.redis.on_pause = self.table.take_fetch_queue

    def __enter__(self) -> RedisOnStore:
        return self

    def __exit__(self, *_: object) -> None:
        self.machine.close()
        self.store.close()

    def _apply_batch(self, batch: EntryBatch) -> None:
        self.replay(Segment(self.machine.applied_index + 1, 1, batch))

    def apply(self, *entries: tuple[int, bytes], term: int = 1) -> bytes:
        self.replay(segment(self.machine.applied_index + 1, *entries, term=term))
        return b""

    def replay(self, entries: Segment) -> None:
        """Apply those of these entries that are new."""
        machine = self.machine
        self.log.append(entries)
        while machine.applied_index < entries.last_index:
            machine.apply(entries, machine.applied_index + 1, entries.last_index, None)
            while machine.waiting_for_fetch:
                self.opened.run_one()

    def try_checkpoint(self) -> BaseException | None:
        self.checkpointer.start()
        return self.finish_checkpoint()

    def finish_checkpoint(self) -> BaseException | None:
        while self.checkpointer.is_writing:
            self.opened.run_one()
        return self.checkpointer.error

    def checkpoint(self) -> None:
        assert self.try_checkpoint() is None

    def change_at_random(self, rng: random.Random, count: int) -> None:
        """Write, expire and delete strings and collections with short and long keys, TTLs and leases."""
        for _ in range(count):
            a, b = (rng.choice([b"k", b"k", b"\xff", b"long" * 150]) + b"%d" % rng.randrange(60) for _ in range(2))
            elements = [rng.randbytes(rng.choice([5, 300, 900])) for _ in range(rng.choice([1, 3, 20]))]
            db, ttl_ms = rng.choice([0, 0, 2]), rng.choice([20, 10**6])
            self.redis.now_ms += 1
            self.redis(*rng.choice([
                ["rpush", a, *elements], ["sadd", a, *elements], ["set", a, elements[0]], ["lpop", a, 7], ["del", a],
                ["rename", a, b], ["move", a, 2 - db], ["pexpire", a, ttl_ms], ["persist", a], ["append", a, "x"],
                ["set", a, elements[0], "px", ttl_ms],
            ]), db=db)  # fmt: skip
            self.apply((Kind.ENTRY_TIME, self.redis.now_ms.to_bytes(8, "little")))
            if rng.random() < 0.2:
                lease = rng.randrange(1, 5)
                operation = rng.choice([LeaseOp.GRANT_WITH_ID] * 3 + [LeaseOp.REVOKE])
                request = encode_lease_argument(operation, lease, ttl_ms)
                self.apply(
                    (Kind.ENTRY_LEASE, encode_command(Kind.ENTRY_LEASE, b"", request)),
                    (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b, b"leased", lease=lease)),
                )
