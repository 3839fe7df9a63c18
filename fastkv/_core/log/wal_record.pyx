"""Encoding, parsing and validation of write-ahead log records, singly and in runs.

storage/wal/README.md specifies the format. A lightly loaded cluster writes one small entry per record, so a few
segments can hold a million records. Recovery therefore scans them here and receives whole runs.
"""

from cpython.buffer cimport PyBUF_READ
from cpython.memoryview cimport PyMemoryView_FromMemory
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memmove, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Kind
from fastkv._core.cursor cimport load_u16, load_u32, load_u64, store_u32, store_u64
from fastkv._core.log.entry cimport EntryBatch

from xxhash import xxh3_64_intdigest

cdef enum:
    HEADER_BYTES = 80
    CHECKED_BYTES = 72          # the part of the header that the header checksum covers
    KIND_ENTRIES = 1
    KIND_STATE = 2
    KIND_RESTART = 3
    MAX_BYTES = 1 << 30
    ALIGNMENT = 8               # of every record
    ENTRY_BYTES = 8             # the minimum size of an entry
    ENTRY_KIND = 4              # offset of the kind in an entry

WAL_RECORD_HEADER_BYTES = HEADER_BYTES
MAX_PAYLOAD_BYTES = MAX_BYTES
ENTRIES = KIND_ENTRIES
STATE = KIND_STATE
RESTART = KIND_RESTART


cdef struct Record:
    uint32_t length
    uint8_t kind
    uint64_t position
    uint64_t first_index
    uint32_t entry_count
    uint64_t term
    uint64_t durable_position
    uint64_t commit
    uint64_t payload_checksum
    uint64_t previous_chain
    uint64_t chain


cdef inline uint64_t digest(const uint8_t* data, Py_ssize_t nbytes, object seed) except? 0:
    return xxh3_64_intdigest(PyMemoryView_FromMemory(<char*>data, nbytes, PyBUF_READ), seed)


cdef int load(const uint8_t[::1] data, Py_ssize_t offset, uint64_t position, object salt, Record* out) except -1:
    """Parse the record at `data[offset:]` into `out`. Returns 1 if it is self-valid at `position`, otherwise 0."""
    cdef const uint8_t* at
    cdef Py_ssize_t end, padded
    if offset < 0 or data.shape[0] - offset < HEADER_BYTES:
        return 0
    at = &data[offset]
    out.length = load_u32(at)
    out.kind = at[4]
    out.position = load_u64(at + 8)
    # Do nothing expensive before the position matches, and bound the length before using it.
    if out.position != position or out.length > MAX_BYTES:
        return 0
    end = offset + HEADER_BYTES + <Py_ssize_t>out.length
    padded = end + (-<Py_ssize_t>out.length & 7)
    if padded > data.shape[0]:
        return 0
    out.first_index = load_u64(at + 16)
    out.entry_count = load_u32(at + 24)
    out.term = load_u64(at + 32)
    out.durable_position = load_u64(at + 40)
    out.commit = load_u64(at + 48)
    out.payload_checksum = load_u64(at + 56)
    out.previous_chain = load_u64(at + 64)
    out.chain = load_u64(at + CHECKED_BYTES)
    if out.chain != digest(at, CHECKED_BYTES, salt):
        return 0
    if out.payload_checksum != digest(at + HEADER_BYTES, out.length, 0):
        return 0
    while end < padded:
        if data[end]:
            return 0
        end += 1
    if at[5] or load_u16(at + 6) or load_u32(at + 28):
        return 0
    if out.kind == KIND_STATE or out.kind == KIND_RESTART:
        return out.entry_count == 0
    return (
        out.kind == KIND_ENTRIES
        and 0 < out.entry_count <= out.length // ENTRY_BYTES
        and 0 < out.first_index < <uint64_t>1 << 63
    )


cdef bytes encode(Record* record, object salt):
    """Return the header of a record, and set its `chain`."""
    cdef uint8_t[HEADER_BYTES] at
    store_u32(at, record.length)
    store_u32(at + 4, record.kind)
    store_u64(at + 8, record.position)
    store_u64(at + 16, record.first_index)
    store_u64(at + 24, record.entry_count)
    store_u64(at + 32, record.term)
    store_u64(at + 40, record.durable_position)
    store_u64(at + 48, record.commit)
    store_u64(at + 56, record.payload_checksum)
    store_u64(at + 64, record.previous_chain)
    record.chain = xxh3_64_intdigest(at[:CHECKED_BYTES], salt)
    store_u64(at + CHECKED_BYTES, record.chain)
    return at[:HEADER_BYTES]


def encode_record_header(
    kind, payload_bytes, payload_checksum, *, position, first_index, entry_count, term, durable_position, commit,
    previous_chain, salt,
):
    """Return a record's encoded header, and the chain checksum for the next record."""
    cdef Record record = Record(
        payload_bytes, kind, position, first_index, entry_count, term, durable_position, commit, payload_checksum,
        previous_chain, 0)
    header = encode(&record, salt)
    return header, record.chain


cdef class RecordChain:
    """The end of a log. It links each record to the previous one, and submits it to `writer`, a new `WalWriter`.

    Tickets count the records from 1.
    """

    cdef object writer, salt
    cdef readonly uint64_t chain
    cdef uint64_t ticket
    cdef WriteBuffer ends           # the u64 position after each record, from the last that is known to be durable

    def __init__(self, writer, salt, uint64_t chain, uint64_t position):
        self.writer, self.salt, self.chain, self.ends = writer, salt, chain, WriteBuffer()
        self.ends.put_u64(position)

    cpdef uint64_t durable_position(self) except? 0:
        """Return the position before which everything is durable."""
        cdef Py_ssize_t nbytes = 8 * (1 + self.ticket - <uint64_t>self.writer.durable_ticket)
        if 0 < nbytes < self.ends.length:
            memmove(self.ends.data, self.ends.data + self.ends.length - nbytes, nbytes)
            self.ends.length = nbytes
        return load_u64(self.ends.data)

    def write(
        self, fd, uint64_t position, uint8_t kind, payload, uint64_t first_index, uint64_t term, uint64_t commit,
        bytes before not None,
    ):
        """Submit a record, preceded by the bytes `before`. The payload of ENTRIES is a batch, and otherwise bytes."""
        cdef EntryBatch batch = payload if kind == KIND_ENTRIES else None
        cdef bytes data = payload if batch is None else batch.data
        cdef uint64_t checksum = xxh3_64_intdigest(data) if batch is None else batch.checksum
        cdef Record record = Record(
            len(data), kind, position, first_index, 0 if batch is None else batch.count, term, self.durable_position(),
            commit, checksum, self.chain, 0)
        cdef Py_ssize_t padding = -len(data) & (ALIGNMENT - 1)
        cdef bytes header = encode(&record, self.salt)
        self.writer.submit(
            fd, <uint32_t>position - len(before), before + header if before else header, data, padding,
            self.ticket + 1, record.entry_count)
        self.ticket, self.chain = self.ticket + 1, record.chain
        self.ends.put_u64(position + HEADER_BYTES + len(data) + padding)


def parse_record(const uint8_t[::1] data not None, Py_ssize_t offset, uint64_t position, uint64_t salt):
    """Return the fields of the record at `data[offset:]`, or None unless it is self-valid at log `position`.

    The link to the previous record is not checked: compare the previous chain for that. Fields: length, kind, position,
    first index, entry count, term, durable position, commit, payload checksum, previous chain, chain.
    """
    cdef Record record
    memset(&record, 0, sizeof(record))
    if not load(data, offset, position, salt, &record):
        return None
    return (
        record.length, record.kind, record.position, record.first_index, record.entry_count, record.term,
        record.durable_position, record.commit, record.payload_checksum, record.previous_chain, record.chain,
    )


def find_header(const uint8_t[::1] data not None, Py_ssize_t offset, uint64_t position):
    """Return the first offset, from `offset` in steps of 8 bytes, at which a header contains its own log position.

    `position` is the log position of `data[offset]`. Returns -1 if there is none. Nothing else is validated.
    """
    while data.shape[0] - offset >= HEADER_BYTES:
        if load_u64(&data[offset + 8]) == position:
            return offset
        offset += ALIGNMENT
        position += ALIGNMENT
    return -1


def follow_run(const uint8_t[::1] data not None, Py_ssize_t offset, uint64_t position, uint64_t salt, uint64_t chain,
               uint64_t last_index, uint64_t term, *, Py_ssize_t max_bytes):
    """Read the run of chained entry records that continues with `last_index + 1` in the same term.

    Stops before a record that is invalid, does not continue the run, holds an ENTRY_CONFIG (which forms its own run),
    or would make the run longer than `max_bytes`.

    Returns (offset after the run, last index, chain, durable position and commit of the last record, concatenated
    payloads). If the run is empty, the offset is unchanged.
    """
    cdef Record record
    cdef Py_ssize_t start = offset
    cdef Py_ssize_t nbytes
    cdef uint64_t durable_position = 0
    cdef uint64_t commit = 0
    cdef object seed = salt
    cdef WriteBuffer payloads = WriteBuffer()
    memset(&record, 0, sizeof(record))
    while load(data, offset, position + <uint64_t>(offset - start), seed, &record):
        nbytes = HEADER_BYTES + ((<Py_ssize_t>record.length + 7) & ~<Py_ssize_t>7)
        if record.kind != KIND_ENTRIES or record.previous_chain != chain or record.term != term:
            break
        if record.first_index != last_index + 1 or offset - start + nbytes > max_bytes:
            break
        if record.entry_count == 1 and data[offset + HEADER_BYTES + ENTRY_KIND] == Kind.ENTRY_CONFIG:
            break
        payloads.put(&data[offset + HEADER_BYTES], record.length)
        last_index += record.entry_count
        chain, durable_position, commit = record.chain, record.durable_position, record.commit
        offset += nbytes
    return offset, last_index, chain, durable_position, commit, payloads.take()
