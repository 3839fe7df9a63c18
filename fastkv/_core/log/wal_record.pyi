from typing import Final

from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.wal_writer import WalWriter

_Readable = bytes | bytearray | memoryview

WAL_RECORD_HEADER_BYTES: Final[int]
MAX_PAYLOAD_BYTES: Final[int]
ENTRIES: Final[int]
STATE: Final[int]
RESTART: Final[int]

class RecordChain:
    chain: int
    def __init__(self, writer: WalWriter, salt: int, chain: int, position: int) -> None: ...
    def durable_position(self) -> int: ...
    def write(
        self,
        fd: int,
        position: int,
        kind: int,
        payload: EntryBatch | bytes,
        first_index: int,
        term: int,
        commit: int,
        before: bytes,
    ) -> None: ...

def encode_record_header(
    kind: int,
    payload_bytes: int,
    payload_checksum: int,
    *,
    position: int,
    first_index: int,
    entry_count: int,
    term: int,
    durable_position: int,
    commit: int,
    previous_chain: int,
    salt: int,
) -> tuple[bytes, int]: ...
def parse_record(
    data: _Readable, offset: int, position: int, salt: int
) -> tuple[int, int, int, int, int, int, int, int, int, int, int] | None: ...
def find_header(data: _Readable, offset: int, position: int) -> int: ...
def follow_run(
    data: _Readable,
    offset: int,
    position: int,
    salt: int,
    chain: int,
    last_index: int,
    term: int,
    *,
    max_bytes: int,
) -> tuple[int, int, int, int, int, bytes]: ...
