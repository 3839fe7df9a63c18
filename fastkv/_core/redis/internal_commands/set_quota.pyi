from fastkv._core.redis.context import Context

SET_QUOTA: bytes

def set_quota(c: Context, arguments: list[bytes]) -> bool: ...
