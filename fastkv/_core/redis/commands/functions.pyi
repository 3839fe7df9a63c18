ARITIES: dict[bytes, int]
SOURCE_PREFIX: bytes
