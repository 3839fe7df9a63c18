from typing import final

from fastkv._core.redis.context import Context
from fastkv._core.redis.leader.growth import GrowthLimiter

@final
class Sweep:
    def __init__(self, db: int, policy: int) -> None: ...

@final
class Evictor:
    def __init__(self, context: Context, limiter: GrowthLimiter) -> None: ...
