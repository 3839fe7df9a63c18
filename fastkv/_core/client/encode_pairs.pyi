from collections.abc import Callable, Iterable
from typing import Any

def encode_pairs(
    pairs: Iterable[tuple[Any, Any]], encode_key: Callable[[Any], bytes], encode_value: Callable[[Any], bytes]
) -> dict[bytes, bytes]: ...
