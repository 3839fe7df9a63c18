"""The encoding of log entries and of batches of entries.

An entry is `u32 body length | u8 kind | u8 0 | u16 0 | body`, little-endian; a batch is a concatenation of entries. The
same batch bytes are the payload of both the WAL record and the APPEND frame.

A forwarded batch begins with a *tag*: a NOOP whose body is `u64 origin | u64 batch ID | u64 term | u64 floor`. It lets
the origin find its writes in the log (`node/requests/native_path.py`), and changes no state.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport ENTRY_HEADER_BYTES, Kind, Status
from fastkv._core.cursor cimport load_u32, load_u64, store_u16, store_u32, store_u64
from fastkv._core.log.as_user cimport User, unwrap
from fastkv._core.log.command cimport parse_command, parse_session
from fastkv._core.log.txn_codec cimport Requirements, check_command
from fastkv._core.operations cimport Command, Operation, operation_by_kind

from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from fastkv._core.log.command import InvalidCommand

# Entry offsets are 32 bits wide.
cdef Py_ssize_t MAX_BATCH_BYTES = 0xFFFF_FFFF

cdef enum:
    TAG_BYTES = 32
    TAG_ENTRY_BYTES = 40


cdef inline bint is_tag(const uint8_t* entry) noexcept nogil:
    return entry[4] == Kind.NOOP and load_u32(entry) == TAG_BYTES


def encode_tag(uint64_t origin, uint64_t batch_id, uint64_t term, uint64_t floor):
    """Return a tag as an encoded entry."""
    cdef uint8_t[TAG_ENTRY_BYTES] entry
    memset(entry, 0, ENTRY_HEADER_BYTES)
    store_u32(entry, TAG_BYTES)
    store_u64(entry + 8, origin)
    store_u64(entry + 16, batch_id)
    store_u64(entry + 24, term)
    store_u64(entry + 32, floor)
    return (<char*>entry)[:TAG_ENTRY_BYTES]


class Entry(NamedTuple):
    """A decoded entry, for inspection and tests. Not for the hot path."""

    kind: int
    body: bytes


cdef class EntryBatch:
    """An immutable run of encoded entries.

    The constructor raises ValueError unless `data` is exactly `count` well-formed entries and matches the sender's
    `checksum`, if one is given.
    """

    def __cinit__(self):
        self.data = b""
        self.count = 0
        self.offsets = NULL
        self.needs_time = False
        self._checksum = None

    def __init__(self, bytes data not None, Py_ssize_t count, checksum=None):
        if self.count:
            raise TypeError("EntryBatch is immutable")      # `offsets` must stay valid
        check_entries(data, count)
        self.data = data
        self.count = count
        if checksum is not None and self.checksum != checksum:
            raise ValueError(f"batch checksum mismatch: computed {self.checksum:#x}, expected {checksum:#x}")

    def __dealloc__(self):
        free(self.offsets)

    cdef int index_entries(self) except -1:
        cdef const uint8_t* data = <const uint8_t*>PyBytes_AS_STRING(self.data)
        cdef Py_ssize_t i
        cdef uint32_t at = 0
        if self.offsets != NULL:
            return 0
        self.offsets = <uint32_t*>malloc((self.count + 1) * sizeof(uint32_t))
        if self.offsets == NULL:
            raise MemoryError(f"out of memory indexing {self.count} entries")
        for i in range(self.count):
            self.offsets[i] = at
            at += ENTRY_HEADER_BYTES + load_u32(data + at)
        self.offsets[self.count] = at
        return 0

    cdef Py_ssize_t span_bytes(self, Py_ssize_t start, Py_ssize_t stop) except -1:
        if start == 0 and stop == self.count:
            return PyBytes_GET_SIZE(self.data)
        self.index_entries()
        return self.offsets[stop] - self.offsets[start]

    @property
    def nbytes(self):
        """The encoded size."""
        return PyBytes_GET_SIZE(self.data)

    @property
    def checksum(self):
        """xxh3_64 of the data, computed once."""
        if self._checksum is None:
            self._checksum = xxh3_64_intdigest(self.data)
        return self._checksum

    @property
    def config(self):
        """The encoded membership if the batch is a single ENTRY_CONFIG, otherwise None.

        Such an entry always has its own batch, so that finding it costs nothing on the write path.
        """
        cdef const uint8_t* data = <const uint8_t*>PyBytes_AS_STRING(self.data)
        if self.count != 1 or data[4] != Kind.ENTRY_CONFIG:
            return None
        return self.data[ENTRY_HEADER_BYTES:]

    @property
    def tag(self):
        """The arguments of `encode_tag` if the batch begins with a tag, otherwise None."""
        cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(self.data)
        if not self.count or not is_tag(at):
            return None
        return load_u64(at + 8), load_u64(at + 16), load_u64(at + 24), load_u64(at + 32)

    def find_tag(self, uint64_t origin, Py_ssize_t start):
        """Return the position and the batch ID of an origin's first tag from entry `start` on, or None."""
        cdef const uint8_t* at
        cdef Py_ssize_t i
        self.index_entries()
        for i in range(max(start, 0), self.count):
            at = <const uint8_t*>PyBytes_AS_STRING(self.data) + self.offsets[i]
            if is_tag(at) and load_u64(at + 8) == origin:
                return i, load_u64(at + 16)
        return None

    def slice(self, Py_ssize_t start, Py_ssize_t stop):
        """Return entries [start, stop), counted from 0, as a batch. Raises IndexError for an empty or invalid range."""
        if not 0 <= start < stop <= self.count:
            raise IndexError(f"no entries {start} to {stop} in a batch of {self.count}")
        if start == 0 and stop == self.count:
            return self
        self.index_entries()
        return unchecked(self.data[self.offsets[start]:self.offsets[stop]], stop - start)

    def fit(self, Py_ssize_t start, Py_ssize_t max_bytes):
        """Return the largest `stop` for which entries [start, stop) fit in `max_bytes`, but at least `start + 1`.

        Raises IndexError if there is no entry `start`.
        """
        cdef Py_ssize_t low, high, middle
        if not 0 <= start < self.count:
            raise IndexError(f"no entry {start} in a batch of {self.count}")
        if start == 0 and PyBytes_GET_SIZE(self.data) <= max_bytes:
            return self.count
        self.index_entries()
        low, high = start + 1, self.count
        while low < high:
            middle = (low + high + 1) // 2
            if <Py_ssize_t>(self.offsets[middle] - self.offsets[start]) <= max_bytes:
                low = middle
            else:
                high = middle - 1
        return low

    def entries(self):
        """Return every entry as (kind, body)."""
        cdef Py_ssize_t i
        cdef list entries = []
        self.index_entries()
        for i in range(self.count):
            entries.append(Entry(
                self.data[self.offsets[i] + 4],
                self.data[self.offsets[i] + ENTRY_HEADER_BYTES:self.offsets[i + 1]]))
        return entries

    def check_commands(self, size_t value_limit_bytes):
        """Raise ValueError unless every entry is a valid client request: a command or a new session.

        A tag may precede them. Values may have at most `value_limit_bytes`. Also sets `needs_time`.
        """
        cdef const uint8_t* data = <const uint8_t*>PyBytes_AS_STRING(self.data)
        cdef const uint8_t* at
        cdef const Operation* operation
        cdef Command command
        cdef Requirements needs
        cdef uint32_t limit
        cdef uint64_t number
        cdef const uint8_t* body
        cdef User user
        cdef Py_ssize_t i, nbytes
        cdef int kind, status
        self.index_entries()
        for i in range(1 if self.count > 1 and is_tag(data) else 0, self.count):
            at = data + self.offsets[i]
            body, nbytes = at + ENTRY_HEADER_BYTES, load_u32(at)
            kind = unwrap(&body, &nbytes, &user) if at[4] == Kind.ENTRY_AS_USER else at[4]
            if kind < 0:
                raise InvalidCommand(Status.INVALID_REQUEST)
            operation = operation_by_kind(kind)
            if operation != NULL:
                status = parse_command(operation, body, nbytes, value_limit_bytes, &command)
                if status == Status.OK:
                    status = check_command(operation, &command, value_limit_bytes, &needs)
                self.needs_time = self.needs_time or status == Status.OK and needs.time
            elif at[4] == Kind.ENTRY_SESSION:
                status = parse_session(body, nbytes, &limit, &number)
            else:
                raise ValueError(f"entry {i} of {self.count} is of kind {at[4]}, neither a command nor SESSION")
            if status != Status.OK:
                raise InvalidCommand(status)

    def __len__(self):
        return self.count

    def __eq__(self, other):
        if not isinstance(other, EntryBatch):
            return NotImplemented
        return self.data == (<EntryBatch>other).data

    __hash__ = None

    def __repr__(self):
        return f"EntryBatch({self.count} entries, {self.nbytes} B)"


cdef int check_entries(bytes data, Py_ssize_t count) except -1:
    cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(data)
    cdef Py_ssize_t left = PyBytes_GET_SIZE(data)
    cdef Py_ssize_t i, nbytes
    if count < 1:
        raise ValueError(f"a batch must have at least one entry, got {count}")
    if left > MAX_BATCH_BYTES:
        raise ValueError(f"a batch must be smaller than 4 GiB, got {left} bytes")
    for i in range(count):
        if left < ENTRY_HEADER_BYTES:
            raise ValueError(f"batch is truncated in entry {i} of {count}")
        nbytes = ENTRY_HEADER_BYTES + <Py_ssize_t>load_u32(at)
        if nbytes > left:
            raise ValueError(f"entry {i} of {count} is longer than the batch")
        if at[5] or at[6] or at[7]:
            raise ValueError(f"entry {i} of {count} has reserved bits set")
        at += nbytes
        left -= nbytes
    if left:
        raise ValueError(f"batch of {count} entries has {left} trailing bytes")
    return 0


cdef EntryBatch unchecked(bytes data, Py_ssize_t count):
    """Build a batch without validation, from entries that this module has encoded or validated."""
    cdef EntryBatch batch = EntryBatch.__new__(EntryBatch)
    batch.data = data
    batch.count = count
    return batch


def join_batches(list batches not None):
    """Return one batch with the entries of several small ones."""
    cdef EntryBatch batch
    return unchecked(b"".join([batch.data for batch in batches]), sum([batch.count for batch in batches]))


cdef class BatchBuilder:
    """An open batch, to which entries are appended until `take` is called."""

    def __cinit__(self):
        self.buffer = WriteBuffer()
        self.count = 0
        self.needs_time = False

    cdef int add(self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes) except -1:
        cdef uint8_t* at = self.reserve_entry(kind, nbytes)
        if nbytes:
            memcpy(at, body, nbytes)
        return 0

    cdef uint8_t* reserve_entry(self, uint8_t kind, Py_ssize_t nbytes) except NULL:
        cdef uint8_t* at
        if nbytes > MAX_BATCH_BYTES - ENTRY_HEADER_BYTES - self.buffer.length:
            raise OverflowError("a batch must be smaller than 4 GiB")
        at = self.buffer.extend(ENTRY_HEADER_BYTES + nbytes)
        store_u32(at, <uint32_t>nbytes)
        at[4] = kind
        at[5] = 0
        store_u16(at + 6, 0)
        self.count += 1
        return at + ENTRY_HEADER_BYTES

    def append(self, uint8_t kind, const uint8_t[::1] body not None):
        """Add one entry. Raises OverflowError if the batch would reach 4 GiB."""
        self.add(kind, &body[0] if body.shape[0] else NULL, body.shape[0])

    @property
    def nbytes(self):
        """The encoded size so far."""
        return self.buffer.length

    def __len__(self):
        return self.count

    def take(self):
        """Return the entries as a batch and reset the builder. Raises ValueError if it is empty."""
        cdef Py_ssize_t count = self.count
        cdef EntryBatch batch
        if not count:
            raise ValueError("a batch must have at least one entry")
        batch = unchecked(self.buffer.take(), count)
        batch.needs_time = self.needs_time
        self.count = 0
        self.needs_time = False
        return batch
