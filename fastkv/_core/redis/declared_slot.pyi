from fastkv._core.redis.argument_list import Arguments
from fastkv._core.redis.key_specs import KeyRange

def declared_slot(keys: KeyRange, arguments: Arguments) -> int: ...
