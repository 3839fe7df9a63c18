from collections.abc import Iterator

def take_burst(
    items: Iterator[tuple[bytes, bytes | None]], most: int, most_bytes: int
) -> tuple[list[tuple[bytes, bytes]], list[bytes]]: ...
