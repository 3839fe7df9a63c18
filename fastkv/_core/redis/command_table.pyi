from fastkv._core.redis.context import Command

COMMANDS: dict[bytes, Command]
NO_KEYS: tuple[int, int, int]
ONE_KEY: tuple[int, int, int]
TWO_KEYS: tuple[int, int, int]
ALL_KEYS: tuple[int, int, int]
