"""The load generator as a Redis client: the same workloads, as GET, SET and MSET, or any other commands.

Redis replies have no request id and arrive in request order. So each connection keeps a ring of its in-flight slots,
and the replies to each request are passed to the generator as one frame header for the oldest slot.
"""

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memchr, memcmp, memcpy

from fastkv._core.codes cimport Consistency, FRAME_HEADER_BYTES, Status
from fastkv._core.cursor cimport store_u16, store_u64
from fastkv._core.decimal cimport read_decimal, write_decimal
from fastkv._core.loadgen.generator cimport Link, _Generator
from fastkv._core.loadgen.histogram cimport Histogram
from fastkv._core.loadgen.splitmix cimport splitmix64
from fastkv._core.loadgen.workload cimport Workload

import re

cdef enum:
    MSET_KEYS = 3
    OVERHEAD_BYTES = 16               # upper bound of the RESP framing for a command name, a key or a value
    MAX_COMMANDS = 16
    PLACEHOLDER_BYTES = 12
    RANDOM_BYTES = 99_999_999_999     # the limit of a placeholder for bytes instead of digits
    WAIT_BYTES = 28

cdef const char* WAIT = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"

# The Redis error code for each error status that `status_of` returns.
cdef dict ERROR_CODES = {
    "NO_LEADER": "LOADING", "OVERLOADED": "NOTDONE", "OUTCOME_UNKNOWN": "UNCERTAIN", "PERMISSION_DENIED": "NOPERM",
    "INVALID_REQUEST": "ERR",
}


cdef class RedisWorkload(Workload):
    """A workload encoded as Redis commands. Raises ValueError for scans and lease reads, which Redis lacks."""

    def __init__(self, mix, **options):
        if mix.get("scan"):
            raise ValueError("Redis has no range scan command: choose a workload without scans")
        Workload.__init__(self, mix, **options)
        if self.consistency == Consistency.LEASE_READ:
            raise ValueError("a Redis client cannot request lease reads: set raft.reads on the nodes")

    @property
    def stale(self):
        """Whether connections must send READONLY."""
        return self.consistency == Consistency.STALE_READ

    cdef size_t frame_limit_bytes(self) noexcept nogil:
        cdef size_t pair_bytes = 2 * OVERHEAD_BYTES + <size_t>self.key_bytes + self.value_bytes
        return OVERHEAD_BYTES + (MSET_KEYS if self.transacts else 1) * pair_bytes

    cdef size_t write_get(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        cdef uint8_t* end = at + 13
        memcpy(at, <const char*>b"*2\r\n$3\r\nGET\r\n", 13)
        self.write_key(add_argument(&end, self.key_bytes), number)
        return end - at

    cdef size_t write_put(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        memcpy(at, <const char*>b"*3\r\n$3\r\nSET\r\n", 13)
        return self.write_put_body(at + 13, number) - at

    cdef size_t write_transaction(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        cdef uint8_t* end = at + 14
        cdef uint64_t i
        memcpy(at, <const char*>b"*7\r\n$4\r\nMSET\r\n", 14)
        for i in range(MSET_KEYS):
            end = self.write_put_body(end, (number + i * (self.keys // MSET_KEYS)) % self.keys)
        return end - at

    cdef uint8_t* write_put_body(self, uint8_t* at, uint64_t number) noexcept nogil:
        cdef uint8_t* value
        self.write_key(add_argument(&at, self.key_bytes), number)
        value = add_argument(&at, self.value_bytes)
        memcpy(value, self.value_at, self.value_bytes)
        if self.value_bytes >= 8:
            store_u64(value, self.written)
        self.written = self.written + 1
        return at


cdef class CommandWorkload(RedisWorkload):
    """See `redis_workload.pyi`."""

    cdef bytes text                         # all commands
    cdef const char* text_at                # points into `text`, for use without the GIL
    cdef size_t[MAX_COMMANDS + 1] starts    # of each command in `text`, and the end of the last
    cdef size_t longest_bytes
    cdef uint32_t command_count
    cdef uint32_t pipeline
    cdef bint waits
    cdef uint64_t sequence                  # the number of the next command

    def __init__(self, commands, *, uint32_t pipeline=1, bint waits=False, uint64_t first=0, uint64_t seed=1):
        cdef uint32_t i
        if not 0 < len(commands) <= MAX_COMMANDS or not pipeline:
            raise ValueError(f"a workload needs 1 to {MAX_COMMANDS} commands, and a pipeline of at least 1")
        if any([re.search(rb"\x00(?!\d{11})", command) for command in commands]):
            raise ValueError("invalid placeholder: eleven digits must follow a zero byte")
        RedisWorkload.__init__(self, {"put": 1}, keys=1, value_bytes=0, seed=seed)
        self.text = b"".join(commands)
        self.text_at = self.text
        self.command_count = len(commands)
        for i in range(self.command_count):
            self.starts[i + 1] = self.starts[i] + len(commands[i])
        self.longest_bytes = max(map(len, commands))
        self.pipeline = pipeline
        self.waits = waits
        self.sequence = first

    @property
    def stale(self):
        """None, because Redis without cluster mode refuses both READONLY and READWRITE."""
        return None

    cdef size_t frame_limit_bytes(self) noexcept nogil:
        return self.pipeline * self.longest_bytes + WAIT_BYTES

    cdef size_t write_put(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        """Write a whole request: the next commands, and WAIT."""
        cdef uint8_t* end = at
        cdef size_t i, nbytes
        for _ in range(self.pipeline):
            i = self.sequence % self.command_count
            nbytes = self.starts[i + 1] - self.starts[i]
            memcpy(end, self.text_at + self.starts[i], nbytes)
            self.replace_placeholders(end, end + nbytes)
            end += nbytes
            self.sequence = self.sequence + 1
        if self.waits:
            memcpy(end, WAIT, WAIT_BYTES)
            end += WAIT_BYTES
        return end - at

    cdef void replace_placeholders(self, uint8_t* at, const uint8_t* end) noexcept nogil:
        cdef int64_t limit = 0
        cdef uint64_t number
        cdef int i
        at = <uint8_t*>memchr(at, 0, end - at)
        while at != NULL:
            read_decimal(at + 1, PLACEHOLDER_BYTES - 1, &limit)
            if limit == RANDOM_BYTES:
                store_u64(at, splitmix64(&self.random_state))
                store_u64(at + <int>PLACEHOLDER_BYTES - 8, splitmix64(&self.random_state))
            else:
                number = splitmix64(&self.random_state) % <uint64_t>limit if limit else self.sequence
                for i in range(PLACEHOLDER_BYTES - 1, -1, -1):
                    at[i] = <uint8_t>(48 + number % 10)
                    number //= 10
            at += <int>PLACEHOLDER_BYTES
            at = <uint8_t*>memchr(at, 0, end - at)


cdef uint8_t* add_argument(uint8_t** end, uint32_t nbytes) noexcept nogil:
    """Write the framing of a bulk string and advance `end` past it. Returns the space for its contents."""
    cdef uint8_t* at = end[0]
    at[0] = b"$"
    at += 1 + write_decimal(nbytes, at + 1)
    memcpy(at, <const char*>b"\r\n", 2)
    memcpy(at + 2 + nbytes, <const char*>b"\r\n", 2)
    end[0] = at + nbytes + 4
    return at + 2


cdef struct Ring:
    uint32_t* slots                 # `depth` elements
    uint64_t issued
    uint64_t completed
    uint32_t replies                # received so far for the oldest request
    uint16_t status                 # of these replies: the first that is not OK


cdef class RedisGenerator(_Generator):
    """One run of a `RedisWorkload`, for `generator.drive`."""

    cdef Ring* rings                # one for each link
    cdef uint32_t* slots            # backing memory of all rings
    cdef uint32_t replies_each      # for one request
    cdef bint waits                 # the last of them is that of WAIT

    def __dealloc__(self):
        free(self.rings)
        free(self.slots)

    cdef int open_links(self, list sockets) except -1:
        cdef int i
        _Generator.open_links(self, sockets)
        self.replies_each = 1
        if isinstance(self.workload, CommandWorkload):
            self.waits = (<CommandWorkload>self.workload).waits
            self.replies_each = (<CommandWorkload>self.workload).pipeline + self.waits
        self.rings = <Ring*>calloc(self.link_count, sizeof(Ring))
        self.slots = <uint32_t*>calloc(self.link_count, self.depth * sizeof(uint32_t))
        if self.rings == NULL or self.slots == NULL:
            raise MemoryError
        for i in range(self.link_count):
            self.rings[i].slots = self.slots + i * self.depth
        return 0

    cdef void write_frame(self, Link* link, uint32_t slot) noexcept nogil:
        cdef Ring* ring = &self.rings[link - self.links]
        ring.slots[ring.issued % link.depth] = slot
        ring.issued += 1
        _Generator.write_frame(self, link, slot)

    cdef void parse(self, Link* link, const uint8_t* at, const uint8_t* end, uint64_t now_ns) noexcept nogil:
        """Keep the start of each reply's first line in `link.head`, and skip the value that follows."""
        cdef size_t part
        while link.fd >= 0 and at < end:
            part = 1
            if link.body_left:
                part = min(<size_t>(end - at), <size_t>link.body_left)
                link.body_left -= <uint32_t>part
                if not link.body_left:
                    self.handle_reply(link, Status.OK, now_ns)
            elif at[0] == b"\n":
                link.body_left = body_bytes_after(link.head, link.head_have)
                link.head_have = 0
                if not link.body_left:
                    self.handle_reply(link, status_of(link.head), now_ns)
            elif link.head_have < FRAME_HEADER_BYTES:
                link.head[link.head_have] = at[0]
                link.head_have += 1
            at += part

    cdef void handle_reply(self, Link* link, uint16_t status, uint64_t now_ns) noexcept nogil:
        """Count a reply whose first line starts in `link.head`, and complete the request with its last reply."""
        cdef Ring* ring = &self.rings[link - self.links]
        ring.replies += 1
        cdef bint is_last = ring.replies == self.replies_each
        if is_last and self.waits and status == Status.OK and not is_positive_integer(link.head):
            status = Status.OUTCOME_UNKNOWN     # no replica has the write
        if ring.replies == 1 or ring.status == Status.OK:
            ring.status = status
        if is_last:
            ring.replies = 0
            self.complete_oldest(link, ring.status, now_ns)

    cdef void complete_oldest(self, Link* link, uint16_t status, uint64_t now_ns) noexcept nogil:
        """Complete a link's oldest request. If there is none, `handle_response` detects the free slot."""
        cdef Ring* ring = &self.rings[link - self.links]
        cdef uint32_t slot = ring.slots[ring.completed % link.depth]
        ring.completed += 1
        link.head[4] = link.slots[slot].opcode
        link.head[5] = 0
        store_u16(link.head + 6, status)
        store_u64(link.head + 8, slot)
        self.handle_response(link, now_ns)

    cdef dict result(self, Histogram latencies):
        cdef dict result = _Generator.result(self, latencies)
        result["errors"] = {ERROR_CODES[name]: count for name, count in result["errors"].items()}
        return result


cdef uint32_t body_bytes_after(const uint8_t* line, uint32_t nbytes) noexcept nogil:
    """Return the number of bytes that follow a reply's first line. `line` includes the carriage return."""
    cdef int64_t length = 0
    if nbytes > 2 and line[0] == b"$" and read_decimal(line + 1, nbytes - 2, &length) and length >= 0:
        return <uint32_t>length + 2
    return 0


cdef bint is_positive_integer(const uint8_t* line) noexcept nogil:
    return line[0] == b":" and b"1" <= line[1] <= b"9"


cdef uint16_t status_of(const uint8_t* line) noexcept nogil:
    """Return the Status for a single-line reply."""
    if line[0] == b"+" or line[0] == b":":
        return Status.OK
    if line[0] == b"$":
        return Status.KEY_NOT_FOUND
    if not memcmp(line, b"-LOADING", 8):
        return Status.NO_LEADER
    if not memcmp(line, b"-NOTDONE", 8):
        return Status.OVERLOADED
    if not memcmp(line, b"-UNCERTAIN", 10):
        return Status.OUTCOME_UNKNOWN
    return Status.INVALID_REQUEST if memcmp(line, b"-NOPERM", 7) else Status.PERMISSION_DENIED
