"""Reference implementation of `fastkv._core.state.memory.memtable`.

It keeps every write of a key, newest last. The compiled memtable may overwrite old records, but must return the newest
record and the records that declared views can still see.
"""

RECORD_HEADER_BYTES = 32


class Memtable:
    """Maps each key to all its records; None marks a deletion."""

    def __init__(self) -> None:
        self.writes: dict[bytes, list[tuple[int, bytes | None]]] = {}

    def __len__(self) -> int:
        return len(self.writes)

    def write(self, key: bytes, record: bytes | None, revision: int) -> None:
        stored = None if record is None else revision.to_bytes(8, "little") + record[8:]
        self.writes.setdefault(key, []).append((revision, stored))

    def read(self, key: bytes, revision: int = 2**64 - 1) -> tuple[bool, bytes | None]:
        for written, record in reversed(self.writes.get(key, [])):
            if written <= revision:
                return True, record
        return False, None

    def items(self) -> list[tuple[bytes, bytes | None]]:
        return [(key, self.writes[key][-1][1]) for key in sorted(self.writes)]
