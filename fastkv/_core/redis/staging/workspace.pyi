from enum import IntEnum
from typing import final

from fastkv._core.state.keyspace import Keyspace

MAX_STALL_MS: int
MAX_SLOWDOWN: int

class OnExpired(IntEnum):
    DELETE_EXPIRED = 0
    WAIT_FOR_EXPIRY = 1
    HIDE_EXPIRED = 2
    SHOW_EXPIRED = 3

@final
class Value: ...

class Pages:
    def read(self, key: bytes) -> bytes | None: ...

@final
class Workspace(Pages):
    def __init__(self, table: Keyspace) -> None: ...
