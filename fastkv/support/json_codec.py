"""JSON for the commands: orjson if it is installed, the standard library otherwise."""

import json
from collections.abc import Callable
from importlib.util import find_spec
from typing import Any

dumps: Callable[[Any], bytes]
"""Encodes a value as compact JSON in UTF-8."""
loads: Callable[[str], Any]
"""Decodes a document. Raises ValueError if it is invalid."""


def standard_dumps(value: Any) -> bytes:
    """Encode a value in orjson's format, using the standard library."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


if find_spec("orjson") is None:
    dumps, loads = standard_dumps, json.loads
else:
    import orjson

    dumps, loads = orjson.dumps, orjson.loads
