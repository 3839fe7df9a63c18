"""AppendEntries messages: selecting entries within size limits, encoding and parsing.

A message carries batches, each with its term and the checksum computed when the batch was built. A follower verifies
the checksum and writes the payload to its log unchanged, so a batch is encoded only once.

Body: `u64 term | u64 prev_index | u64 prev_term | u64 commit | u64 low_water | u64 context | u32 batch count | u32 0`,
then for each batch `u64 term | u32 count | u32 bytes | u64 xxh3_64 of the payload | payload`.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport Opcode
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, read_span, read_u32, read_u64, store_u32, store_u64
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.log.peer_frame cimport new_frame

cdef enum:
    HEADER_BYTES = 56
    BATCH_HEADER_BYTES = 24


def encode_append(
    uint64_t term, uint64_t prev_index, uint64_t prev_term, uint64_t commit, uint64_t low_water, uint64_t context,
    list batches not None,
):
    """Encode an APPEND frame. `batches` is a list of (term, EntryBatch)."""
    cdef Py_ssize_t nbytes = HEADER_BYTES
    cdef EntryBatch batch
    cdef uint8_t* at = NULL
    for _, batch in batches:
        nbytes += BATCH_HEADER_BYTES + PyBytes_GET_SIZE(batch.data)
    frame = new_frame(Opcode.APPEND, nbytes, &at)
    store_u64(at, term)
    store_u64(at + 8, prev_index)
    store_u64(at + 16, prev_term)
    store_u64(at + 24, commit)
    store_u64(at + 32, low_water)
    store_u64(at + 40, context)
    store_u32(at + 48, <uint32_t>len(batches))
    store_u32(at + 52, 0)
    at += HEADER_BYTES
    for batch_term, batch in batches:
        nbytes = PyBytes_GET_SIZE(batch.data)
        store_u64(at, batch_term)
        store_u32(at + 8, <uint32_t>batch.count)
        store_u32(at + 12, <uint32_t>nbytes)
        store_u64(at + 16, batch.checksum)
        memcpy(at + BATCH_HEADER_BYTES, PyBytes_AS_STRING(batch.data), nbytes)
        at += BATCH_HEADER_BYTES + nbytes
    return frame


def parse_append(bytes body not None):
    """Parse an APPEND body into (term, prev_index, prev_term, commit, low_water, context, [(term, EntryBatch)]).

    Raises ValueError for an inconsistent length or count, a checksum mismatch, an index that overflows 64 bits, or
    impossible terms: they must lie between `prev_term` and `term` and never decrease.
    """
    cdef Cursor cursor
    cdef uint64_t term = 0, prev_index = 0, prev_term = 0, commit = 0, low_water = 0, context = 0
    cdef uint64_t last_index, batch_term = 0, last_term
    cdef uint32_t count = 0, reserved = 0, i
    cdef EntryBatch batch
    cdef list batches = []
    cursor_init(&cursor, <const uint8_t*>PyBytes_AS_STRING(body), PyBytes_GET_SIZE(body))
    if (
        read_u64(&cursor, &term) < 0 or read_u64(&cursor, &prev_index) < 0 or read_u64(&cursor, &prev_term) < 0
        or read_u64(&cursor, &commit) < 0 or read_u64(&cursor, &low_water) < 0 or read_u64(&cursor, &context) < 0
        or read_u32(&cursor, &count) < 0 or read_u32(&cursor, &reserved) < 0
    ):
        raise ValueError(f"APPEND body of {len(body)} bytes has a truncated header")
    if reserved:
        raise ValueError("APPEND body has reserved bits set")
    last_index, last_term = prev_index, prev_term
    for i in range(count):
        batch = parse_batch(&cursor, i, &batch_term)
        if batch_term < last_term:
            raise ValueError(f"batch {i} has term {batch_term}, lower than the previous term {last_term}")
        if <uint64_t>batch.count > UINT64_MAX - last_index:
            raise ValueError(f"batch {i} overflows the log index after {last_index}")
        last_term = batch_term
        last_index += <uint64_t>batch.count
        batches.append((batch_term, batch))
    if last_term > term:
        raise ValueError(f"APPEND of term {term} contains an entry of the higher term {last_term}")
    if cursor_left(&cursor):
        raise ValueError(f"APPEND body has {cursor_left(&cursor)} trailing bytes after {count} batches")
    return term, prev_index, prev_term, commit, low_water, context, batches


cdef EntryBatch parse_batch(Cursor* cursor, uint32_t number, uint64_t* term):
    cdef uint64_t checksum = 0
    cdef uint32_t count = 0, nbytes = 0
    cdef const uint8_t* payload = NULL
    if (
        read_u64(cursor, term) < 0 or read_u32(cursor, &count) < 0 or read_u32(cursor, &nbytes) < 0
        or read_u64(cursor, &checksum) < 0 or read_span(cursor, nbytes, &payload) < 0
    ):
        raise ValueError(f"APPEND body is truncated in batch {number}")
    # The receiver's only copy: from the frame into the bytes that both the WAL and the in-memory log use.
    return EntryBatch(PyBytes_FromStringAndSize(<const char*>payload, nbytes), count, checksum)


def fill(segments, uint64_t first_index, Py_ssize_t max_bytes, Py_ssize_t max_entries):
    """Return the slices of `segments` for one message, starting at `first_index` and within both limits.

    `segments` are consecutive `fastkv.model.raft_log_types.Segment` objects; those before `first_index` are skipped.
    The first entry is always included, whatever its size, so that no entry is too large to send.
    """
    cdef list taken = []
    cdef Py_ssize_t start, stop
    cdef EntryBatch batch
    for segment in segments:
        batch = segment.batch
        start = <Py_ssize_t>(first_index - <uint64_t>segment.first_index)
        if start >= batch.count:
            continue
        if taken and max_entries <= 0:
            break
        stop = min(batch.fit(start, max_bytes), start + max(max_entries, 1))
        max_bytes -= batch.span_bytes(start, stop)
        if taken and max_bytes < 0:
            break
        taken.append(segment.slice(first_index, first_index + <uint64_t>(stop - start) - 1))
        max_entries -= stop - start
        first_index += <uint64_t>(stop - start)
        if stop < batch.count:
            break
    return taken
