from enum import IntEnum
from struct import Struct
from typing import final

from fastkv._core.redis.declarations.key_specs import KeyRange
from fastkv._core.redis.encoding.argument_list import Arguments

DENIAL: Struct

class CommandTrait(IntEnum):
    WRITES = 0x01
    WRITE_ONLY = 0x02
    NESTED = 0x04
    NO_SCRIPT = 0x08
    RUNS_SCRIPT = 0x10
    NAMES_SCRIPT = 0x20
    LOCAL = 0x40
    SCANS = 0x80
    POPS_LEFT = 0x100
    POPS_RIGHT = 0x200
    POPS_MEMBERS = 0x400
    POPS_AT_RANDOM = 0x800
    POPS_ELEMENTS = 0x300
    POPS = 0xF00
    REMOVES_MEMBERS = 0x1000
    NEVER_TOUCHES = 0x4000
    ALWAYS_TOUCHES = 0x8000

@final
class Command:
    name: bytes
    arity: int
    traits: int
    keys: KeyRange
    timeout_at: int
    group: str
    usage: str
    metric: int
    def find_timeout(self, arguments: Arguments) -> int: ...

@final
class Context: ...

@final
class Shared: ...
