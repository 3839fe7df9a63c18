from fastkv._core.redis.engine import Engine

class Attempt:
    revision: int
    replies: bytes
    read_revisions: dict[bytes, int]
    changes: dict[bytes, tuple[bytes, int] | None]
    unsupported: bytes | None
    def __init__(self, engine: Engine, requests: bytes, now_ms: int, fetches: int) -> None: ...
