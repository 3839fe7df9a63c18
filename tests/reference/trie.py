"""Reference implementation of the store's `extended` tree, as `storage/lmdb/extended.py` describes its entries."""

from tests.reference.digest import CHUNK_BYTES, OF_EXTENDED_KEY, digest_bytes


def decode_trie(entries: dict[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    """Return (internal key, record) in depth-first order. Assert that node IDs are valid and all entries reachable."""
    left = dict(entries)

    def walk(node: bytes, prefix: bytes, digest: int) -> list[tuple[bytes, bytes]]:
        found: list[tuple[bytes, bytes]] = []
        for entry_key in sorted(key for key in left if key.startswith(node)):
            chunk, value = entry_key[len(node) :], left.pop(entry_key)
            if len(chunk) <= CHUNK_BYTES:
                found.append((prefix + chunk, value))
                continue
            assert chunk[CHUNK_BYTES:] == b"\0"
            child_digest = digest_bytes(chunk[:-1], digest)
            assert value[8:] == child_digest.to_bytes(8, "little")
            assert value[0] >= 0x80
            found += walk(value, prefix + chunk[:-1], child_digest)
        assert found or not prefix, "a link leads to an empty node"
        return found

    items = walk(b"\0", b"", OF_EXTENDED_KEY)
    assert not left, "entries are unreachable"
    return items
