"""The fields that mark the file of `fastkv site rejoin`, which has the keys that only a superseded site has changed."""

import json
from typing import NamedTuple

LOST_KEYS_OPTION = b"fastkv-lost-keys"
"""The option of REPLCONF that asks a superseded node for that file."""
INVENTORY_OPTION = b"fastkv-inventory"
"""The option of REPLCONF that asks for an inventory (`api/redis/inventory.py`) instead of an RDB file."""
DIVERGENCE_FIELD = b"fastkv-divergence"
"""An encoded `Divergence`, before the first key."""
EXISTED_FIELD = b"fastkv-existed"
"""Precedes each key that both sites had before they diverged."""


class Divergence(NamedTuple):
    """Where the histories of a superseded node and of the promoted site part."""

    cluster: str
    founding: str
    """The cluster's identity, as in STATUS; empty if it has none."""
    timeline: int
    """The promoted site's timeline at the rejoin."""
    shared_revision: int
    """Both have the same changes up to this revision."""
    known_revision: int
    """The node knows all changes of the promoted site up to this revision."""
    first_revision: int
    """The revision to which the promotion skipped."""
    has_gap: bool
    """Whether the promoted site has changes between `known_revision` and `first_revision`."""

    def encode(self) -> bytes:
        """Return the value of the field."""
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, value: bytes) -> Divergence:
        """Decode the value of the field. Raises ValueError if it is invalid."""
        fields = json.loads(value)
        if not isinstance(fields, dict) or any(type(fields.get(n)) is not t for n, t in cls.__annotations__.items()):
            raise ValueError(f"invalid field {DIVERGENCE_FIELD.decode()}")
        return cls(*(fields[name] for name in cls._fields))
