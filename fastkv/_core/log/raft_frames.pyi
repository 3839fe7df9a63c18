def encode_raft(
    kind: int,
    term: int,
    index: int,
    log_term: int,
    commit: int,
    reject: bool,
    hint_index: int,
    hint_term: int,
    context: int,
    low_water: int,
) -> bytes: ...
def parse_raft(body: bytes) -> tuple[int, int, int, int, int, bool, int, int, int, int]: ...
