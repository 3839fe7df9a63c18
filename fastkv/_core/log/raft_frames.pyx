"""RAFT frames, which carry every Raft message except AppendEntries.

Body: `u8 kind | u8 flags | u16 0 | u32 0 | u64 term | u64 index | u64 log_term | u64 commit | u64 hint_index |
u64 hint_term | u64 context | u64 low_water`. `fastkv/raft/messages.py` explains the fields.
"""

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport Opcode
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.log.peer_frame cimport new_frame

cdef enum:
    BODY_BYTES = 72
    REJECT = 0x100                  # in the first eight bytes
    APPEND_KIND = 5


def encode_raft(
    uint8_t kind, uint64_t term, uint64_t index, uint64_t log_term, uint64_t commit, bint reject, uint64_t hint_index,
    uint64_t hint_term, uint64_t context, uint64_t low_water,
):
    """Encode a frame."""
    cdef uint8_t* at = NULL
    cdef bytes frame = new_frame(Opcode.RAFT, BODY_BYTES, &at)
    store_u64(at, kind | (REJECT if reject else 0))
    store_u64(at + 8, term)
    store_u64(at + 16, index)
    store_u64(at + 24, log_term)
    store_u64(at + 32, commit)
    store_u64(at + 40, hint_index)
    store_u64(at + 48, hint_term)
    store_u64(at + 56, context)
    store_u64(at + 64, low_water)
    return frame


def parse_raft(bytes body not None):
    """Parse a frame's body into the arguments of `encode_raft`. Raises ValueError if it is invalid."""
    cdef const uint8_t* at = body
    if len(body) != BODY_BYTES:
        raise ValueError(f"invalid RAFT body: expected {BODY_BYTES} bytes, got {len(body)}")
    if load_u64(at) >= 2 * REJECT:
        raise ValueError("invalid RAFT body: reserved bits are set")
    if at[0] == APPEND_KIND:
        raise ValueError("invalid RAFT body: entries must be sent in APPEND frames")
    return (
        at[0], load_u64(at + 8), load_u64(at + 16), load_u64(at + 24), load_u64(at + 32), at[1] != 0,
        load_u64(at + 40), load_u64(at + 48), load_u64(at + 56), load_u64(at + 64),
    )
