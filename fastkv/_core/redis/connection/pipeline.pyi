from enum import IntEnum
from typing import final

from fastkv._core.redis.encoding.requests import Member

class Stage(IntEnum):
    EMPTY = 0
    JOINED = 1
    SENT = 2
    STOPPING = 3
    STOPPED = 4

@final
class Pipeline(Member): ...
