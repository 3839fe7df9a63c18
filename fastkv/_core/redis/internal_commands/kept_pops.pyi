from typing import final

from fastkv._core.state.keyspace import Keyspace

KEEP: bytes
RELEASE: bytes
RETURN: bytes
RECOVER: bytes
INTERNAL_COMMANDS: tuple[bytes, ...]

@final
class KeptPops:
    holders: set[bytes]
    def __init__(self, table: Keyspace) -> None: ...
    def find_holders(self) -> None: ...
    def run(self, c: object, arguments: list[bytes]) -> bool: ...

def undo_record(db: int, pop: list[bytes], reply: bytes, pages: object = None) -> list[bytes]: ...
