ARITIES: dict[bytes, int]
