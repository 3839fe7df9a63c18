from collections.abc import Callable
from typing import final

from fastkv._core.frontend.acl import Grants
from fastkv._core.redis.context import Context

LOAD_SCRIPT: bytes
MAX_CROSS_SLOT_NAMES: int
NO_KEYS: tuple[int, int, int]

def declares_no_writes(source: bytes) -> bool: ...
def load_script(c: Context, arguments: list[bytes]) -> bool: ...

@final
class Script: ...

@final
class Scripts:
    nbytes: int
    evicted: int
    budget_bytes: int
    server_commands: Callable[[list[bytes], Grants | None, int, int, Callable[[int], object]], bytes] | None
    cross_slot_calls: dict[bytes, int]
    def __len__(self) -> int: ...
    def add(self, source: bytes) -> bytes: ...
    def source(self, name: bytes) -> bytes | None: ...
    def flush(self) -> None: ...
