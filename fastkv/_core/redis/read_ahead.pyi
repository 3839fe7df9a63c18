from typing import final

from fastkv._core.redis.engine import Engine

@final
class ReadAhead:
    def __init__(self, source: Engine) -> None: ...
