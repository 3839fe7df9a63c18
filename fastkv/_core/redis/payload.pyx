"""Reads the payload of RESTORE or FUNCTION RESTORE within the limits of a request."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u64, read_span
from fastkv._core.limits cimport Limit
from fastkv._core.redis.context cimport Context

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.rdb_writer import crc64

cdef enum:
    FOOTER_BYTES = 10
    LAST_REDIS_VERSION = 14
    VALKEY_VERSION = 80
    SLICE_BYTES = 256 << 10         # of a checksum or a decompression, between two chances to pause
    OBJECT_BYTES = 48               # counted for each decoded string or number
    OBJECT_WORK = 4
    INTEGER = 0xC0                  # the first byte of a string: an integer of 1 byte; the next two are of 2 and 4
    COMPRESSED = 0xC3


@cython.final
cdef class PayloadCursor:
    """A compiled `rdb.cursor.Cursor`. It counts all that it decodes as if that stayed in memory.

    Raises ReplyError for a wrong footer, ValueError for other invalid data, and Abort at a limit of the request.
    """

    cdef Context c
    cdef bytes payload
    cdef Cursor cursor
    cdef int64_t decoded_bytes
    cdef readonly bint is_from_valkey

    def __init__(self, Context c not None, bytes payload not None):
        self.c, self.payload, self.is_from_valkey = c, payload, verify_footer(c, payload) == VALKEY_VERSION
        cursor_init(&self.cursor, payload, len(payload) - FOOTER_BYTES)

    @property
    def left_bytes(self):
        """The number of bytes before the footer that have not been read."""
        return cursor_left(&self.cursor)

    cdef int count(self, int64_t nbytes) except -1:
        self.decoded_bytes += nbytes + OBJECT_BYTES
        self.c.workspace.check(Limit.INTERMEDIATE_MEMORY, self.decoded_bytes)
        return self.c.workspace.spend(OBJECT_WORK + nbytes // 1024)

    cdef const uint8_t* take(self, uint64_t nbytes) except NULL:
        cdef const uint8_t* at = NULL
        if nbytes > <uint64_t>len(self.payload) or read_span(&self.cursor, nbytes, &at) < 0:
            raise ValueError("the data is truncated")
        return at

    cpdef bytes read(self, uint64_t nbytes):
        """Read exactly `nbytes` bytes."""
        cdef const uint8_t* at = self.take(nbytes)
        self.count(nbytes)
        return (<const char*>at)[:nbytes]

    def number(self, nbytes):
        """Read a fixed-size, little-endian unsigned integer."""
        return int.from_bytes(self.read(nbytes), "little")

    def length(self):
        """Read a length."""
        self.c.workspace.spend(OBJECT_WORK)
        return self.length_after(self.take(1)[0])

    cdef uint64_t length_after(self, uint8_t first) except? 0:
        if first < 0x80:
            return first if first < 0x40 else (first & 0x3F) << 8 | self.take(1)[0]
        if first > 0x81:
            raise ValueError("invalid length encoding")
        return int.from_bytes(self.read(4 if first == 0x80 else 8), "big")

    cpdef bytes string(self):
        """Read a string."""
        cdef uint8_t first = self.take(1)[0]
        if INTEGER <= first < COMPRESSED:
            return b"%d" % int.from_bytes(self.read(1 << first - INTEGER), "little", signed=True)
        if first != COMPRESSED:
            return self.read(self.length_after(first))
        packed_bytes, nbytes = self.length(), self.length()
        packed = self.read(packed_bytes)
        if nbytes <= 88 * packed_bytes:     # three bytes expand to at most 264
            self.count(nbytes)
            if (data := decompress_lzf(self.c, packed, nbytes)) is not None:
                return data
        raise ValueError("a compressed string does not match its declared length")

    def cells(self, unpack):
        """Read a packed string, and yield its cells."""
        for cell in unpack(self.string()):
            self.count(0)
            yield cell


cdef bytes decompress_lzf(Context c, bytes packed, Py_ssize_t nbytes):
    """Return exactly `nbytes`, or None. `rdb/cursor.py` has the same in Python, which is too slow for long values."""
    cdef bytes result = PyBytes_FromStringAndSize(NULL, nbytes)
    cdef uint8_t* out = <uint8_t*>PyBytes_AS_STRING(result)
    cdef const uint8_t* data = packed
    cdef Py_ssize_t i, count, low, distance, at = 0, written = 0, end = len(packed)
    while at < end:
        count, low = data[at] >> 5, data[at] & 31
        if at + 2 + (low if count == 0 else count == 7) > end:
            return None
        if count == 0:
            count = low + 1
            if written + count > nbytes:
                return None
            memcpy(out + written, data + at + 1, count)
            at += 1 + count
        else:
            if count == 7:
                at += 1
                count += data[at]
            count, distance = count + 2, (low << 8 | data[at + 1]) + 1
            if distance > written or written + count > nbytes:
                return None
            for i in range(written, written + count):       # it may overlap its own output
                out[i] = out[i - distance]
            at += 2
        if (written + count) // SLICE_BYTES != written // SLICE_BYTES:
            c.workspace.spend(SLICE_BYTES // 32)
        written += count
    return result if written == nbytes else None


cdef int verify_footer(Context c, bytes payload) except -1:
    """Check the version and the checksum, and return the version."""
    cdef Py_ssize_t at = 0, end = len(payload) - 8
    cdef const uint8_t* data = payload
    cdef uint64_t crc = 0
    cdef int version
    if len(payload) >= FOOTER_BYTES:
        while at < end:
            crc = crc64(payload[at:min(at + SLICE_BYTES, end)], crc)
            c.workspace.spend(min(<Py_ssize_t>SLICE_BYTES, end - at) // 32)
            at += SLICE_BYTES
        version = load_u16(data + end - 2)
        if crc == load_u64(data + end) and (version <= LAST_REDIS_VERSION or version == VALKEY_VERSION):
            return version
    raise ReplyError(b"ERR DUMP payload version or checksum are wrong")
