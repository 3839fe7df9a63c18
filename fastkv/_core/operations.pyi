from enum import IntEnum
from typing import NamedTuple

class Argument(IntEnum):
    NOTHING = 0
    VALUE = 1
    NUMBER = 2
    SUFFIX = 3
    RANGE_END = 4
    STEPS = 5
    LEASE_REQUEST = 6
    REVISION = 7

class Equivalent(IntEnum):
    AS_GET = 1
    AS_SET = 2
    AS_DEL = 4
    AS_INCRBY = 8
    AS_APPEND = 16
    AS_SCAN = 32
    AS_EXPIRE = 64
    AS_FLUSHDB = 128
    AS_SELECT = 256

class KeyAccess(IntEnum):
    READS = 1
    WRITES = 2
    KEEPS_LEASE = 4

class NamedOperation(NamedTuple):
    """A row of the table as a Python value."""

    name: str
    opcode: int
    kind: int
    argument: int
    access: int

OPERATIONS: tuple[NamedOperation, ...]
