from struct import Struct

from fastkv._core.redis.context import Context

RENEW_LOGINS: bytes
LOGIN: Struct
MAX_LOGINS: int

def renew_logins(c: Context, arguments: list[bytes]) -> bool: ...
