"""The fields of diagnostic requests and responses, which are JSON objects."""

from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from fastkv._core.codes import MAX_KEY_BYTES

Json = dict[str, Any]


def integer_field(request: Mapping[str, Any], name: str, default: int, low: int, high: int) -> int:
    """Return an optional integer. Raise ValueError if it is invalid."""
    value = request.get(name, default)
    if type(value) is not int or not low <= value <= high:
        raise ValueError(f'"{name}" must be an integer from {low} to {high}, not {value!r:.64}')
    return value


def key_field(request: Mapping[str, Any], name: str) -> bytes:
    """Return an optional key from `name` or `name_base64`. Raise ValueError if it is invalid."""
    text, encoded = request.get(name, ""), request.get(f"{name}_base64", "")
    if not isinstance(text, str) or not isinstance(encoded, str):
        raise ValueError(f'"{name}" must be a string')
    key = b64decode(encoded, validate=True) or text.encode()
    if len(key) > MAX_KEY_BYTES + 1:
        raise ValueError(f'"{name}" has {len(key)} bytes, but a key has at most {MAX_KEY_BYTES}')
    return key


def as_field(name: str, key: bytes) -> Json:
    """Return the field that `key_field` reads."""
    try:
        return {name: key.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(key).decode()}
