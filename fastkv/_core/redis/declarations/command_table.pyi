from fastkv._core.redis.context import Command
from fastkv._core.redis.declarations.command_spec import Spec

MULTI_METRIC: int
EXEC_METRIC: int
FIRST_METRIC: int
COMMANDS: dict[bytes, Command]
SPECS: dict[bytes, Spec]

class CommandGroup:
    def __init__(self, name: str) -> None: ...
