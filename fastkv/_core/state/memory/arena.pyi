class Arena:
    nbytes: int
