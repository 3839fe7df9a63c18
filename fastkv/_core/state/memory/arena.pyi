class Arena:
    nbytes: int

def limit_chunks(nbytes: int) -> None: ...
