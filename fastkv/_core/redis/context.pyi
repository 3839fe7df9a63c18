from enum import IntEnum
from struct import Struct
from typing import final

DENIAL: Struct

class CommandTrait(IntEnum):
    WRITES = 0x01
    WRITE_ONLY = 0x02
    BLOCKS = 0x04
    NESTED = 0x08
    NO_SCRIPT = 0x10
    NAMES_SCRIPT = 0x20

@final
class Command:
    name: bytes
    arity: int
    traits: int
    key_spec: tuple[int, int, int]
    usage: str
    metric: int

@final
class Context: ...

@final
class Shared: ...
