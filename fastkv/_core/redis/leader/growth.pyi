from enum import IntEnum
from typing import final

from fastkv._core.redis.staging.workspace import Workspace

class DiskState(IntEnum):
    DISK_FREE = 0
    DISK_SHORT = 1
    DISK_FULL = 2
    DISK_EXHAUSTED = 3

@final
class GrowthLimiter:
    disk: int
    disk_room_bytes: int
    def __init__(self, workspace: Workspace) -> None: ...
