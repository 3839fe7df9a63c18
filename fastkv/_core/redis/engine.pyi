from collections.abc import Callable
from typing import final

from fastkv._core.redis.activity import Activity
from fastkv._core.redis.commands.scripting import Scripts
from fastkv._core.redis.footprint import Footprint
from fastkv._core.redis.growth import GrowthLimiter
from fastkv._core.redis.kept_pops import KeptPops
from fastkv._core.redis.scan_cursors import ScanCursors
from fastkv._core.state.keyspace import Keyspace

@final
class Engine:
    kept_pops: KeptPops
    limiter: GrowthLimiter
    count_subscribers: Callable[[bytes, bool], int] | None
    def __init__(
        self, table: Keyspace, *, value_limit_bytes: int, client_limit_bytes: int, databases: int, seed: int
    ) -> None: ...
    def copy_for(self, keys: Keyspace) -> Engine: ...
    @property
    def scripts(self) -> Scripts: ...
    @property
    def activity(self) -> Activity: ...
    @property
    def cursors(self) -> ScanCursors: ...
    def set_clock(self, clock: Callable[[], int]) -> None: ...
    def set_revision_clock(self, seconds_since: Callable[[int], int]) -> None: ...
    def report_footprints(self, on_footprint: Callable[[int, Footprint], None] | None) -> None: ...
    def run_local(self, arguments: list[bytes], db: int) -> tuple[bytes, int]: ...
