from struct import Struct
from typing import final

from fastkv._core.redis.context import Context

RELEASE: bytes
RETURN: bytes
CANCEL: bytes
RECOVER: bytes
TICKET_SET: Struct
MAX_TICKET_BYTES: int

@final
class PopCopies:
    holders: dict[int, int]
    def __init__(self, context: Context) -> None: ...
    def load(self) -> None: ...
    def find_applied(self) -> set[bytes]: ...

@final
class Returner: ...

def holder_of(record_key: bytes) -> int: ...
