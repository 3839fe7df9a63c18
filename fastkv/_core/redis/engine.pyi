from collections.abc import Callable
from typing import final

from fastkv._core.redis.commands.scripting import Scripts
from fastkv._core.redis.growth import GrowthLimiter
from fastkv._core.redis.kept_pops import KeptPops
from fastkv._core.state.keyspace import Keyspace

MAX_REPLY_BYTES: int

@final
class Engine:
    scripts: Scripts
    kept_pops: KeptPops
    limiter: GrowthLimiter
    count_subscribers: Callable[[bytes], int] | None
    def __init__(
        self,
        table: Keyspace,
        *,
        value_limit_bytes: int,
        write_limit_bytes: int,
        client_limit_bytes: int,
        databases: int,
        seed: int,
    ) -> None: ...
    def set_clock(self, clock: Callable[[], int]) -> None: ...
