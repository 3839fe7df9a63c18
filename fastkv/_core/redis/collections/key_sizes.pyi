from fastkv._core.state.keyspace import Keyspace

def measure_keys(
    table: Keyspace, start: bytes, end: bytes, limit: int, *, is_fetched: bool
) -> list[tuple[bytes, int, int, int, int, int, int]]: ...
