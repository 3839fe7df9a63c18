from typing import final

from fastkv._core.redis.context import Context
from fastkv._core.redis.leader.garbage import GarbageCollector

@final
class FieldExpiry:
    def __init__(self, context: Context, collector: GarbageCollector) -> None: ...
