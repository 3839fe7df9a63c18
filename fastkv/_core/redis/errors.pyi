SYNTAX: bytes
NOT_AN_INTEGER: bytes
NOT_A_FLOAT: bytes
NO_SUCH_KEY: bytes
CROSS_SLOT: bytes
DISCARDED: bytes
WRONG_TYPE: bytes

class ReplyError(Exception):
    text: bytes
    def __init__(self, text: bytes) -> None: ...

class Abort(Exception):
    text: bytes
    status: int
    def __init__(self, text: bytes, status: int = ...) -> None: ...

class KeyExpired(Exception): ...

def over_limit(limit: int, measured: int, maximum: int, status: int = ...) -> Abort: ...
class NeedsDrain(Exception): ...
