from enum import IntEnum

class Problem(IntEnum):
    MALFORMED = 1
    EMPTY_KEY = 2
    LONG_KEY = 3
    VALUE_PROVIDED = 4
    LEASE_PROVIDED = 5
    NEGATIVE_LEASE = 6
    EMPTY_OPERATION = 7
    TOO_MANY_OPERATIONS = 8
    TOO_COMPLEX = 9

class Method(IntEnum):
    RANGE_OP = 1
    PUT_OP = 2
    DELETE_OP = 3
    TXN_OP = 4

class InvalidRequest(ValueError): ...

class Translator:
    is_plain: bool
    def translated(self, method: Method, message: bytes, memory_bytes: int = ...) -> tuple[bytes, bytes]: ...
