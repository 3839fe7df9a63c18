from fastkv._core.redis.context import Context

DIRECT_FLUSH: bytes

def flush_directly(c: Context, arguments: list[bytes]) -> bool: ...
