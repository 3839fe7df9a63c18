"""Reference implementation of `fastkv/_core/state/digest.pxd`. The state hash is a sum of these digests."""

from collections.abc import Iterable

from tests.reference.internal_key import decode_key, is_short

MODULUS = 2**64
S0, S1, S2, S3, S4 = (
    0xE220A8397B1DCDAF, 0x6E789E6AA1B965F4, 0x06C45D188009454F, 0xF88BB8A8724C81EC, 0x1B39896A51A8749B,
)  # fmt: skip
OF_KEY, OF_EXTENDED_KEY = 1, 9
CHUNK_BYTES = 480


def number(data: bytes) -> int:
    return int.from_bytes(data, "little")


def fold(a: int, b: int) -> int:
    """Multiply, and XOR the upper half of the product into the lower."""
    product = a * b
    return product % MODULUS ^ product // MODULUS


def chain(state: int, data: bytes) -> int:
    """Mix sixteen bytes into the state."""
    return fold(number(data[:8]) ^ S0, number(data[8:]) ^ state)


def digest_bytes(data: bytes, seed: int) -> int:
    lanes = [seed ^ S1, seed ^ S2, seed ^ S3, seed ^ S4]
    if len(data) >= 64:
        whole = len(data) - len(data) % 64
        for at in range(0, whole, 16):
            lanes[at // 16 % 4] = chain(lanes[at // 16 % 4], data[at : at + 16])
        # Process the remainder in pieces counted from the end; the last piece may overlap bytes already mixed.
        for lane, begin in enumerate(range(len(data) - 16, whole - 16, -16)):
            lanes[lane] = chain(lanes[lane], data[begin : begin + 16])
        mixed = fold(lanes[0] ^ lanes[1], lanes[2] ^ lanes[3])
    elif len(data) >= 16:
        mixed = lanes[0]
        for at in [*range(0, len(data) - 16, 16), len(data) - 16]:
            mixed = chain(mixed, data[at : at + 16])
    elif len(data) >= 4:
        width = 8 if len(data) >= 8 else 4
        mixed = chain(lanes[0], data[:width].ljust(8, b"\0") + data[-width:].ljust(8, b"\0"))
    else:
        three = bytes([data[0], data[len(data) // 2], data[-1]]) if data else b""
        mixed = chain(lanes[0], three.ljust(16, b"\0"))
    return fold(mixed ^ S3, len(data) ^ S4)


def digest_numbers(a: int, b: int, c: int, d: int, seed: int) -> int:
    mixed = fold(a ^ S0, b ^ seed ^ S1)
    return fold(fold(c ^ S0, d ^ mixed) ^ S3, S4)


def digest_key(encoded: bytes) -> int:
    """Return the digest of an internal key. That of a short key is the same in every release."""
    db, key = decode_key(encoded)
    if is_short(db, key):
        return digest_bytes(key, OF_KEY)
    seed = OF_EXTENDED_KEY
    for at in range(0, len(encoded), CHUNK_BYTES):
        seed = digest_bytes(encoded[at : at + CHUNK_BYTES], seed)
    return seed


def digest_record(key: bytes, record: bytes) -> int:
    return digest_bytes(record, digest_key(key))


def hash_of(items: Iterable[tuple[bytes, bytes]]) -> int:
    """Return the state hash of these records."""
    return sum(digest_record(key, record) for key, record in items) % MODULUS
