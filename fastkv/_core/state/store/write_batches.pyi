from collections.abc import Iterator

def take_batch(
    items: Iterator[tuple[bytes, bytes | None]], limit: int, limit_bytes: int
) -> tuple[list[tuple[bytes, bytes]], list[bytes]]: ...
def split_by_tree(
    written: list[tuple[bytes, bytes]],
) -> tuple[list[tuple[bytes, bytes]], list[tuple[bytes, bytes]]]: ...
