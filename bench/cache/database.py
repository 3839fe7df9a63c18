"""One database of fastkv, Redis or Valkey that is used as a cache. All of them take the same commands."""

from collections.abc import Sequence
from typing import Any, Self

import redis

UNREACHED_BYTES = 1 << 40
FILL_BATCH = 100


class Database:
    """A cache with `allkeys-lru`, at first far below its quota. As a context manager, it closes its connection."""

    def __init__(self, port: int, db: int, value_bytes: int) -> None:
        self.port, self.db, self.value = port, db, "v" * value_bytes
        self.client: Any = redis.Redis("127.0.0.1", port, db=db, protocol=2, socket_timeout=60)
        self.client.config_set("maxmemory-policy", "allkeys-lru")
        self.set_quota(UNREACHED_BYTES)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()

    def set_quota(self, quota_bytes: int) -> None:
        """Set `maxmemory`."""
        self.client.config_set("maxmemory", quota_bytes)
        self.quota_bytes = quota_bytes

    def used_bytes(self) -> int:
        """Return what counts towards the quota."""
        return int(self.client.info("memory")["used_memory"])

    def limit_to_current_size(self) -> None:
        """Set the quota to what the database uses now."""
        self.set_quota(self.used_bytes())

    def write(self, numbers: Sequence[int]) -> None:
        """Write numbered keys."""
        for start in range(0, len(numbers), FILL_BATCH):
            pipeline = self.client.pipeline(transaction=False)
            for number in numbers[start : start + FILL_BATCH]:
                pipeline.set(_name_key(number), self.value)
            pipeline.execute()

    def look_up(self, numbers: Sequence[int]) -> int:
        """Read numbered keys in one pipeline, and write the missing ones. Return the number of hits."""
        pipeline = self.client.pipeline(transaction=False)
        for number in numbers:
            pipeline.get(_name_key(number))
        missing = {number: None for number, value in zip(numbers, pipeline.execute(), strict=True) if value is None}
        self.write(list(missing))
        return len(numbers) - len(missing)      # without a pipeline, a key's second read would have been a hit


def _name_key(number: int) -> str:
    return f"key:{number:012d}"     # as redis-benchmark does
