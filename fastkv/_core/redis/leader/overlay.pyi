from typing import final

from fastkv._core.log.entry import EntryBatch
from fastkv._core.redis.leader.growth import GrowthLimiter
from fastkv._core.redis.staging.workspace import Workspace

@final
class Overlay:
    last_index: int
    nbytes: int
    needs_drain: bool
    def __init__(self, workspace: Workspace, limiter: GrowthLimiter) -> None: ...
    def add_own(self, index: int) -> None: ...
    def add_other(self, batch: EntryBatch, last_index: int) -> None: ...
    def applied(self, index: int) -> None: ...
