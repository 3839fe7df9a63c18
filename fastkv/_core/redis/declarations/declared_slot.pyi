from fastkv._core.redis.declarations.key_specs import KeyRange
from fastkv._core.redis.encoding.argument_list import Arguments

def declared_slot(keys: KeyRange, arguments: Arguments) -> int: ...
