from collections.abc import Callable
from typing import final

from fastkv._core.frontend.request_metrics import SlowFilter
from fastkv._core.redis.encoding.argument_list import Arguments

SLOW_ARGUMENTS: int
SLOW_ARGUMENT_BYTES: int
MONITORED_ARGUMENTS: int
MONITORED_ARGUMENT_BYTES: int

@final
class Activity:
    hits: int
    misses: int
    input_bytes: int
    output_bytes: int
    script_calls: list[int]
    script_failures: list[int]
    errors: dict[bytes, int]
    slow: SlowFilter
    on_script_command: Callable[[int, list[bytes]], object] | None

def abbreviate(arguments: Arguments, max_count: int, max_bytes: int) -> list[bytes]: ...
