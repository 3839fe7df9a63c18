from collections.abc import Callable, Iterable
from typing import Any

def as_bytes(
    pairs: Iterable[tuple[Any, Any]], of_key: Callable[[Any], bytes], of_value: Callable[[Any], bytes]
) -> dict[bytes, bytes]: ...
