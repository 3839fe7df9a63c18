from typing import final

from fastkv._core.redis.context import Context

@final
class ScriptSlots:
    def __init__(self, c: Context, may_cross: bool) -> None: ...
