from typing import final

from fastkv._core.loadgen.generator import _Generator
from fastkv._core.loadgen.workload import Workload

@final
class RedisWorkload(Workload):
    """A workload encoded as Redis commands. Raises ValueError for scans and lease reads, which Redis lacks."""

    @property
    def stale(self) -> bool: ...

@final
class RedisGenerator(_Generator):
    """One run of a `RedisWorkload`, for `generator.drive`. Errors are counted by their Redis error codes."""
