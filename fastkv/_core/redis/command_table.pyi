from fastkv._core.redis.context import Command

MULTI_METRIC: int
EXEC_METRIC: int
FIRST_METRIC: int
COMMANDS: dict[bytes, Command]

class CommandGroup:
    def __init__(self, name: str) -> None: ...
