from typing import NamedTuple

class Span(NamedTuple):
    start: bytes
    end: bytes
    reverse: bool
    limit: int
    limit_bytes: int
    max_record_bytes: int = ...

class WouldBlock(Exception): ...
class TooLong(Exception): ...

class StoreLookup:
    def __call__(self, key: bytes) -> bytes | None: ...
