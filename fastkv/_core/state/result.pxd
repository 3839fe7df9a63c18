# The result of a command: its encoding, and the copy that is saved to answer retries.
#
# Most results are only a status and a revision. Some have a payload, such as the previous value. Large payloads are not
# saved: a retry gets only the status and the revision, with the RESULT_DROPPED flag.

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
    const uint8_t* payload           # valid until the next command is applied
    uint32_t payload_len
    uint16_t status
    uint8_t flags


cdef struct SavedResult:
    uint64_t revision
    uint8_t* payload                 # an owned copy, or NULL
    uint16_t payload_len
    uint16_t status
    uint8_t flags
    uint8_t present


# Encode a result: `u16 status | u8 reply flags | u8 0 | u32 payload length | u64 revision | payload`.
# The part before the payload is RESULT_BYTES long.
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


# Mix a result's payload into `digest`. An empty payload leaves it unchanged.
cdef inline uint64_t digest_payload(uint64_t digest, const SavedResult* known) noexcept nogil:
    return digest_bytes(known.payload, known.payload_len, digest) if known.payload_len else digest
