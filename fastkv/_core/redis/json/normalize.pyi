from fastkv._core.redis.json.text import Budget

TOO_DEEP: bytes

def normalize(source: bytes, budget: Budget) -> bytes: ...
