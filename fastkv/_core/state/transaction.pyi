"""Transaction execution for `apply`."""

MAX_KEYS_COMPARED_PER_TXN: int
MAX_MIB_READ_PER_TXN: int
MAX_MIB_REWRITTEN_PER_TXN: int
