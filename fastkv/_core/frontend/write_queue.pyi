from typing import final

@final
class WriteQueue:
    nbytes: int
    limit_bytes: int
    def __init__(self, limit_bytes: int) -> None: ...
    def check_invariants(self) -> None: ...
