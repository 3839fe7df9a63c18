import lmdb

KNOWN_RELEASES: tuple[str, ...]
is_direct: bool

def put_entries(cursor: lmdb.Cursor[bytes], entries: list[tuple[bytes, bytes]], append: bool = False) -> None: ...
def delete_keys(cursor: lmdb.Cursor[bytes], keys: list[bytes]) -> None: ...
