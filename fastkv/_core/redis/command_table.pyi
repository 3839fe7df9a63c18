from fastkv._core.redis.command_spec import Spec
from fastkv._core.redis.context import Command

MULTI_METRIC: int
EXEC_METRIC: int
FIRST_METRIC: int
COMMANDS: dict[bytes, Command]
SPECS: dict[bytes, Spec]

class CommandGroup:
    def __init__(self, name: str) -> None: ...
