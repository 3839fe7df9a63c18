from fastkv._core.state.keyspace import Keyspace

def read_txn(
    keys: Keyspace, steps: bytes, blocking: bool = True, db: int = 0, may_restart: bool = False
) -> tuple[int, bytes]: ...
