# The timers of hashes whose fields expire (docs/adr/0082). Header only.
#
# The meta of such a hash is the earliest deadline of its fields, as a u64. Each node derives a *timer* from it when it
# applies a change of the key: a private record `x | big-endian deadline | digest of the key`, whose value is the key.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_u16, load_u64
from fastkv._core.internal_key cimport Key
from fastkv._core.state.pages cimport HEAD_BYTES, HEAD_FORMAT, PRIVATE_PREFIX_BYTES, load_big_endian


cdef enum:
    DEADLINE_BYTES = 8


cdef inline uint64_t first_field_deadline(uint8_t key_type, Key head) noexcept nogil:
    """Return the earliest deadline of a hash's fields, or 0."""
    if key_type != KeyType.TYPE_HASH or head.nbytes < HEAD_BYTES + 2 + DEADLINE_BYTES or head.at[0] != HEAD_FORMAT:
        return 0
    return load_u64(head.at + HEAD_BYTES + 2) if load_u16(head.at + HEAD_BYTES) == DEADLINE_BYTES else 0


cdef inline bytes timers_from(uint64_t deadline_ms):
    """Return the prefix of the timers with this deadline."""
    return b"\xff\xffx" + deadline_ms.to_bytes(8, "big")


cdef inline uint64_t timer_deadline(bytes timer) noexcept:
    return load_big_endian(<const uint8_t*>timer + PRIVATE_PREFIX_BYTES)
