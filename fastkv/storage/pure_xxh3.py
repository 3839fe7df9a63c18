"""XXH3 (64 bits, seed 0) in pure Python, for saving backups without the xxhash package.

The algorithm is specified in doc/xxhash_spec.md of the xxHash project.
"""

from __future__ import annotations

import struct

_MASK = (1 << 64) - 1
_P32_1, _P32_2, _P32_3 = 0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D
_P64_1, _P64_2, _P64_3 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_P64_4, _P64_5 = 0x85EBCA77C2B2AE63, 0x27D4EB2F165667C5
_SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671f"
    "cb79e64eccc0e578825ad07dccff7221b8084674f743248ee03590e6813a264c"
    "3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
    "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364"
    "eac5ac8334d3ebc3c581a0fffa1363eb170ddd51b7f0da49d316552629d4689e"
    "2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e"
)
_KEYS: tuple[int, ...] = struct.unpack("<24Q", _SECRET)
_STRIPE_BYTES = 64
_BLOCK_BYTES = 1024
_SHORT_BYTES = 240


class xxh3_64:  # noqa: N801 -- named as in the xxhash package
    """An incremental hash."""

    def __init__(self) -> None:
        self._lanes = [_P32_3, _P64_1, _P64_2, _P64_3, _P64_4, _P32_2, _P64_5, _P32_1]
        self._nbytes = 0
        self._rest = b""
        """The last block, which is hashed differently from the others even if it is complete."""
        self._last_stripe = b""

    def update(self, data: bytes | memoryview) -> None:
        """Append bytes to the input."""
        self._nbytes += len(data)
        self._last_stripe = (self._last_stripe + data[-_STRIPE_BYTES:])[-_STRIPE_BYTES:]
        pending = self._rest + data
        end = max(len(pending) - 1, 0) // _BLOCK_BYTES * _BLOCK_BYTES
        for start in range(0, end, _BLOCK_BYTES):
            lanes = _accumulate(self._lanes, pending[start : start + _BLOCK_BYTES], _KEYS)
            self._lanes = [(x ^ x >> 47 ^ key) * _P32_1 & _MASK for x, key in zip(lanes, _KEYS[16:], strict=True)]
        self._rest = pending[end:]

    def intdigest(self) -> int:
        """Return the hash of the input so far."""
        if self._nbytes <= _SHORT_BYTES:
            return _hash_short(self._rest)
        stripes = self._rest[: (len(self._rest) - 1) // _STRIPE_BYTES * _STRIPE_BYTES]
        lanes = _accumulate(self._lanes, stripes, _KEYS)
        lanes = _accumulate(lanes, self._last_stripe, struct.unpack_from("<8Q", _SECRET, 121))
        merged = struct.pack("<8Q", *lanes)
        return _avalanche(self._nbytes * _P64_1 + sum(_mix(merged, at, 11 + at) for at in range(0, 64, 16)))


def xxh3_64_intdigest(data: bytes) -> int:
    """Return the hash of `data`."""
    state = xxh3_64()
    state.update(data)
    return state.intdigest()


def _accumulate(lanes: list[int], stripes: bytes, keys: tuple[int, ...]) -> list[int]:
    words = struct.unpack(f"<{len(stripes) // 8}Q", stripes)
    result = []
    for lane, total in enumerate(lanes):
        for word, key in zip(words[lane::8], keys[lane:], strict=False):
            word ^= key
            total += (word & 0xFFFF_FFFF) * (word >> 32)
        result.append((total + sum(words[lane ^ 1 :: 8])) & _MASK)
    return result


def _hash_short(data: bytes) -> int:
    size = len(data)
    if size > 128:
        first = _avalanche(size * _P64_1 + sum(_mix(data, at, at) for at in range(0, 128, 16)))
        middle = sum(_mix(data, at, at - 125) for at in range(128, size - 15, 16))
        return _avalanche(first + middle + _mix(data, size - 16, 119))
    if size > 16:
        offsets = range(0, (size + 31) // 32 * 16, 16)
        mixed = sum(_mix(data, at, 2 * at) + _mix(data, size - 16 - at, 2 * at + 16) for at in offsets)
        return _avalanche(size * _P64_1 + mixed)
    if size > 8:
        low, high = _read(data, 0) ^ _KEYS[3] ^ _KEYS[4], _read(data, size - 8) ^ _KEYS[5] ^ _KEYS[6]
        return _avalanche(size + int.from_bytes(low.to_bytes(8, "little"), "big") + high + _fold(low, high))
    if size > 3:
        x = _read(data[-4:] + data[:4], 0) ^ _KEYS[1] ^ _KEYS[2]
        x = (x ^ (x << 49 | x >> 15) ^ (x << 24 | x >> 40)) * 0x9FB21C651E98DF25 & _MASK
        x = (x ^ (x >> 35) + size) * 0x9FB21C651E98DF25 & _MASK
        return x ^ x >> 28
    if size:
        x = (data[-1] | size << 8 | data[0] << 16 | data[size >> 1] << 24) ^ (_KEYS[0] ^ _KEYS[0] >> 32) & 0xFFFF_FFFF
    else:
        x = _KEYS[7] ^ _KEYS[8]
    x = (x ^ x >> 33) * _P64_2 & _MASK
    x = (x ^ x >> 29) * _P64_3 & _MASK
    return x ^ x >> 32


def _read(data: bytes, at: int) -> int:
    return int.from_bytes(data[at : at + 8], "little")


def _fold(a: int, b: int) -> int:
    product = a * b
    return product & _MASK ^ product >> 64


def _mix(data: bytes, at: int, secret_at: int) -> int:
    return _fold(_read(data, at) ^ _read(_SECRET, secret_at), _read(data, at + 8) ^ _read(_SECRET, secret_at + 8))


def _avalanche(x: int) -> int:
    x &= _MASK
    x = (x ^ x >> 37) * 0x165667919E3779F9 & _MASK
    return x ^ x >> 32
