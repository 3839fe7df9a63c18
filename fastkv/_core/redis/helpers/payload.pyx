"""Reads the payload of RESTORE or FUNCTION RESTORE within the limits of a request."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u64, read_span, read_u8
from fastkv._core.limits cimport Limit
from fastkv._core.redis.context cimport Context

from fastkv._core.redis.errors import ReplyError
from fastkv.rdb import cursor as rdb
from fastkv.rdb.checksum import crc64

cdef enum:
    LAST_REDIS_VERSION = 14
    VALKEY_VERSION = 80
    SLICE_BYTES = 256 << 10         # of a checksum or a decompression, between two chances to pause
    OBJECT_BYTES = 48               # counted for each decoded string or number
    OBJECT_WORK = 4


cdef class PayloadInput:
    """The bytes of a payload. It counts all that is decoded from them as if that stayed in memory."""

    cdef Context c
    cdef bytes payload
    cdef Cursor cursor
    cdef int64_t decoded_bytes
    cdef readonly bint is_from_valkey

    def __init__(self, Context c not None, bytes payload not None):
        self.c, self.payload, self.is_from_valkey = c, payload, verify_footer(c, payload) == VALKEY_VERSION
        cursor_init(&self.cursor, payload, len(payload) - rdb.FOOTER_BYTES)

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
            raise rdb.Truncated("the data is truncated")
        return at

    def read(self, uint64_t nbytes):
        """Read exactly `nbytes` bytes."""
        cdef const uint8_t* at = self.take(nbytes)
        self.count(nbytes)
        return (<const char*>at)[:nbytes]

    def byte(self):
        """Read one byte."""
        self.c.workspace.spend(OBJECT_WORK)
        return self.take(1)[0]

    def string(self, *, wanted=True):
        """Read a string. Python is too slow for the usual one, which is shorter than 16 KiB and not compressed."""
        cdef Cursor ahead = self.cursor
        cdef uint8_t first = 0
        if read_u8(&ahead, &first) or first >= 0x80:
            return rdb.Cursor.string(self, wanted=wanted)
        self.take(1)
        cdef Py_ssize_t nbytes = first if first < 0x40 else (first & 0x3F) << 8 | self.take(1)[0]
        self.count(nbytes)
        return (<const char*>self.take(nbytes))[:nbytes]

    def decompress(self, bytes packed not None, nbytes):
        """Return exactly `nbytes`, or None. In Python, this would be too slow for long values."""
        if nbytes > 88 * len(packed):       # three bytes expand to at most 264
            return None
        self.count(nbytes)
        return decompress_lzf(self.c, packed, nbytes)

    def cells(self, unpack):
        """Read a packed string, and yield its cells."""
        for cell in unpack(self.string()):
            self.count(0)
            yield cell


class PayloadCursor(PayloadInput, rdb.Cursor):
    """Raises ReplyError for a wrong footer, ValueError for other invalid data, and Abort at a limit of the request."""


cdef bytes decompress_lzf(Context c, bytes packed, Py_ssize_t nbytes):
    cdef bytes result = PyBytes_FromStringAndSize(NULL, nbytes)
    cdef uint8_t* out = <uint8_t*>PyBytes_AS_STRING(result)
    cdef const uint8_t* data = NULL
    cdef uint8_t first = 0
    cdef Py_ssize_t i, count, distance, is_long, written = 0
    cdef Cursor cursor
    cursor_init(&cursor, packed, len(packed))
    while read_u8(&cursor, &first) >= 0:
        if first < 32:
            count = first + 1
            if read_span(&cursor, count, &data) < 0 or written + count > nbytes:
                return None
            memcpy(out + written, data, count)
        else:
            is_long = first >> 5 == 7
            if read_span(&cursor, 1 + is_long, &data) < 0:
                return None
            count, distance = (first >> 5) + 2 + is_long * data[0], ((first & 31) << 8 | data[is_long]) + 1
            if distance > written or written + count > nbytes:
                return None
            for i in range(written, written + count):       # it may overlap its own output
                out[i] = out[i - distance]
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
    if len(payload) >= rdb.FOOTER_BYTES:
        while at < end:
            crc = crc64(payload[at:min(at + SLICE_BYTES, end)], crc)
            c.workspace.spend(min(<Py_ssize_t>SLICE_BYTES, end - at) // 32)
            at += SLICE_BYTES
        version = load_u16(data + end - 2)
        if crc == load_u64(data + end) and (version <= LAST_REDIS_VERSION or version == VALKEY_VERSION):
            return version
    raise ReplyError(b"ERR DUMP payload version or checksum are wrong")
