from typing import NamedTuple

class Span(NamedTuple):
    start: bytes
    end: bytes
    reverse: bool
    limit: int
    limit_bytes: int

class WouldWait(Exception): ...

class Finder:
    def __call__(self, key: bytes) -> bytes | None: ...
