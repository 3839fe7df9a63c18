from collections.abc import Iterable
from struct import Struct

from fastkv._core.redis.context import Context

RENEW_LOGINS: bytes
LOGIN: Struct

def last_expiry_ms(records: Iterable[bytes]) -> int: ...
def renew_logins(c: Context, arguments: list[bytes]) -> bool: ...
