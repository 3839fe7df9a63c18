"""Reference implementation of `fastkv._core.internal_key`.

The reference state machine keeps a dictionary per database. It needs this encoding only where a format is defined by
it: in the state hash, in the store's content, and in the ranges of an ENTRY_AS_USER.
"""


def encode_key(db: int, key: bytes) -> bytes:
    return key if db == 0 and not key.startswith(b"\xff") else bytes([0xFF, db]) + key


def decode_key(encoded: bytes) -> tuple[int, bytes]:
    return (encoded[1], encoded[2:]) if encoded.startswith(b"\xff") else (0, encoded)


def is_short(db: int, key: bytes) -> bool:
    """Return whether releases without databases and long keys could store this key."""
    return db == 0 and len(key) <= 511
