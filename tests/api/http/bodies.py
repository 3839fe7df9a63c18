"""Parses request bodies as the HTTP API does."""

import base64
from typing import Any


def value_of(document: dict[str, Any]) -> bytes:
    if "value_base64" in document:
        assert "value" not in document
        return base64.b64decode(document["value_base64"], validate=True)
    value: str = document["value"]
    return value.encode()
