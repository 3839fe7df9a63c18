"""XXH3 for the formats that a client-only installation handles: from xxhash if it is installed."""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING or find_spec("xxhash") is not None:
    from xxhash import xxh3_64, xxh3_64_intdigest
else:
    from fastkv.storage.pure_xxh3 import xxh3_64, xxh3_64_intdigest

__all__ = ["xxh3_64", "xxh3_64_intdigest"]
