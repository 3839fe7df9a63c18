# What a command is answered, as it is handed on, and as it is remembered for one that comes again.
#
# Most answers are a status and a revision. Some operations tell more, such as the value that was there before. The
# longest of those are not remembered: whoever asks again is told that it was done, at which revision, and no more.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from fastkv._core.codes cimport FrameFlag, RESULT_BYTES
from fastkv._core.cursor cimport store_u16, store_u32, store_u64
from fastkv._core.state.digest cimport digest_bytes


cdef enum:
    MAX_SAVED_PAYLOAD_BYTES = 256


cdef struct Result:
    uint64_t revision
    const uint8_t* payload           # good until the next command is applied
    uint32_t payload_len
    uint16_t status
    uint8_t flags


cdef struct SavedResult:
    uint64_t revision
    uint8_t* payload                 # its own copy, or NULL
    uint16_t payload_len
    uint16_t status
    uint8_t flags
    uint8_t present


# `u16 status | u8 reply flags | u8 0 | u32 payload length | u64 revision | payload`, RESULT_BYTES and the answer.
cdef inline void write_result(const Result* result, uint8_t* at) noexcept nogil:
    store_u16(at, result.status)
    at[2] = result.flags
    at[3] = 0
    store_u32(at + 4, result.payload_len)
    store_u64(at + 8, result.revision)
    if result.payload_len:
        memcpy(at + RESULT_BYTES, result.payload, result.payload_len)


cdef inline int save_result(SavedResult* out, const Result* result) except -1:
    out[0] = SavedResult(result.revision, NULL, 0, result.status, result.flags, True)
    if result.payload_len > MAX_SAVED_PAYLOAD_BYTES:
        out.flags |= <uint8_t>FrameFlag.RESULT_DROPPED
    elif result.payload_len:
        out.payload = <uint8_t*>malloc(result.payload_len)
        if out.payload == NULL:
            raise MemoryError(f"out of memory allocating a saved payload of {result.payload_len} bytes")
        memcpy(out.payload, result.payload, result.payload_len)
        out.payload_len = <uint16_t>result.payload_len
    return 0


cdef inline void restore_result(Result* out, const SavedResult* known) noexcept nogil:
    out[0] = Result(known.revision, known.payload, known.payload_len, known.status, known.flags)


cdef inline void free_result(SavedResult* known) noexcept nogil:
    free(known.payload)
    known.payload = NULL
    known.present = False


# A digest of something with this result: as without an answer, where it has none.
cdef inline uint64_t digest_payload(uint64_t digest, const SavedResult* known) noexcept nogil:
    return digest_bytes(known.payload, known.payload_len, digest) if known.payload_len else digest
