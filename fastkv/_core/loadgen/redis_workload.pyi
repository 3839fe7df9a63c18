from typing import final

from fastkv._core.loadgen.generator import _Generator
from fastkv._core.loadgen.workload import Workload

@final
class RedisWorkload(Workload):
    """A workload in Redis' commands. ValueError for scans and for reads by lease, which they cannot say."""

    @property
    def stale(self) -> bool: ...

@final
class RedisGenerator(_Generator):
    """One run of a `RedisWorkload`, for `loadgen.drive`. It counts errors by Redis' codes."""
