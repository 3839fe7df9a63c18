from fastkv._core.redis.context import Context

SWEEP: bytes

def sweep(c: Context, arguments: list[bytes]) -> bool: ...
