"""Workloads: a mix of operations on keys drawn from a distribution, encoded as frames.

The distributions are YCSB's (Cooper et al., "Benchmarking cloud serving systems with YCSB", SoCC 2010). Zipf sampling
follows Gray et al. ("Quickly generating billion-record synthetic databases", SIGMOD 1994): the weights of the ranks are
summed once, and each draw costs one `pow`. Popular keys are scattered over the key space, so that they are not adjacent
in the store. With `latest`, a key's rank is its age instead.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.math cimport pow
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport COMMAND_HEADER_BYTES, FRAME_HEADER_BYTES, MAX_KEY_BYTES, Opcode
from fastkv._core.cursor cimport store_u16, store_u32, store_u64
from fastkv._core.loadgen.splitmix cimport splitmix64

cdef enum:
    GET_HEADER_BYTES = 4
    SCAN_HEADER_BYTES = 16
    SCAN_LIMIT = 100        # a scan requests 1 to this many items, uniformly
    SCAN_LIMIT_BYTES = 1048576
    TRANSACTION_KEYS = 3
    TXN_HEADER_BYTES = 8    # see txn_codec.pyx
    STEP_HEADER_BYTES = 8

cdef double THETA = 0.99            # as in YCSB: the most popular of 100,000 keys gets 8 % of requests
cdef double ALPHA = 1 / (1 - THETA)
cdef double HALF_POWER = pow(0.5, THETA)

KINDS = ("get", "put", "insert", "scan", "modify", "transact")
DISTRIBUTIONS = ("uniform", "zipfian", "latest")


cdef class Workload:
    """See `workload.pyi`.

    Counters are written `self.x = self.x + 1`, because `self.x += 1` needs the GIL if `nonecheck` is enabled.
    """

    def __init__(
        self, mix, *, str distribution="uniform", uint64_t keys=100_000, int key_bytes=16, int value_bytes=128,
        int consistency=0, uint64_t seed=1, uint8_t db=0,
    ):
        cdef int kind
        cdef double total = sum(mix.values())
        cdef double reached = 0
        if not set(mix) <= set(KINDS) or total <= 0 or min(mix.values()) < 0:
            raise ValueError(f"mix must give non-negative shares of {', '.join(KINDS)}, got {mix!r}")
        if distribution not in DISTRIBUTIONS:
            raise ValueError(f"distribution must be one of {', '.join(DISTRIBUTIONS)}, got {distribution!r}")
        if not 5 <= key_bytes <= MAX_KEY_BYTES or len(str(max(<object>keys, 1) - 1)) > key_bytes - 4:
            raise ValueError(f"key_bytes must be 5 to {MAX_KEY_BYTES} and fit 'key-' plus the highest key number")
        if value_bytes < 0:
            raise ValueError(f"value_bytes must not be negative, got {value_bytes}")
        if not 0 <= consistency <= 2:
            raise ValueError(f"consistency must be 0 (linearizable), 1 (lease) or 2 (stale), got {consistency}")
        if keys < 1 and mix.get("insert", 0) != total:
            raise ValueError("keys must be greater than 0 unless all operations are inserts")
        if mix.get("transact", 0) and keys < TRANSACTION_KEYS:
            raise ValueError(f"keys must be at least {TRANSACTION_KEYS} for a workload with transactions")
        for kind in range(<int>OP_KINDS):
            reached += mix.get(KINDS[kind], 0.0) / total
            self.cumulative_share[kind] = reached
        self.transacts = mix.get("transact", 0) > 0
        self.distribution = DISTRIBUTIONS.index(distribution)
        self.keys = self.visible = keys
        self.key_bytes = key_bytes
        self.value_bytes = value_bytes
        self.consistency, self.db = consistency, db
        self.random_state = seed
        if self.distribution != UNIFORM:
            self.grow(keys)
        self.value = bytes(32 + (<int>(splitmix64(&self.random_state) % 95)) for _ in range(value_bytes))
        self.value_at = PyBytes_AS_STRING(self.value)

    # -- sampling ------------------------------------------------------------------------------------------------------

    cdef double uniform(self) noexcept nogil:
        """Return a random number in [0, 1)."""
        return <double>(splitmix64(&self.random_state) >> 11) / 9007199254740992.0

    cdef void grow(self, uint64_t keys) noexcept nogil:
        """Extend the Zipf distribution to `keys` ranks. The number must not decrease."""
        cdef uint64_t rank
        cdef double both = 1 + HALF_POWER
        for rank in range(self.zipf_keys + 1, keys + 1):
            self.zeta = self.zeta + pow(1.0 / <double>rank, THETA)
        self.zipf_keys = keys
        self.eta = 0 if keys < 3 else (1 - pow(2.0 / <double>keys, 1 - THETA)) / (1 - both / self.zeta)

    cdef uint64_t rank(self) noexcept nogil:
        """Return a random rank from 0, the most likely, to zipf_keys - 1."""
        cdef double drawn = self.uniform()
        cdef double weight = drawn * self.zeta
        cdef uint64_t found
        if weight < 1:
            return 0
        if weight < 1 + HALF_POWER:
            return 1
        found = <uint64_t>(<double>self.zipf_keys * pow(self.eta * (drawn - 1) + 1, ALPHA))
        return min(found, self.zipf_keys - 1)

    cdef void next_op(self, NextOp* op) noexcept nogil:
        """Choose the next operation and its key."""
        cdef double drawn = self.uniform()
        cdef uint64_t state
        op.kind = 0
        while op.kind < OP_KINDS - 1 and drawn >= self.cumulative_share[op.kind]:
            op.kind += 1
        if op.kind == OP_INSERT:
            op.number = self.keys + self.inserted
            self.inserted = self.inserted + 1
        elif self.distribution == UNIFORM:
            op.number = splitmix64(&self.random_state) % self.keys
        elif self.distribution == ZIPFIAN:
            state = self.rank()
            op.number = splitmix64(&state) % self.keys
        else:
            if self.zipf_keys < self.visible:
                self.grow(self.visible)
            op.number = self.visible - 1 - self.rank()

    # -- encoding ------------------------------------------------------------------------------------------------------

    cdef size_t frame_limit_bytes(self) noexcept nogil:
        """Return the length of the longest frame."""
        cdef size_t put_bytes = COMMAND_HEADER_BYTES + self.key_bytes + self.value_bytes
        cdef size_t longest = max(put_bytes, <size_t>(SCAN_HEADER_BYTES + self.key_bytes))
        if self.transacts:
            longest = COMMAND_HEADER_BYTES + TXN_HEADER_BYTES + TRANSACTION_KEYS * (STEP_HEADER_BYTES + put_bytes)
        return FRAME_HEADER_BYTES + longest

    cdef void write_key(self, uint8_t* at, uint64_t number) noexcept nogil:
        cdef uint32_t i = self.key_bytes
        memcpy(at, <const uint8_t*>b"key-", 4)
        while i > 4:
            i -= 1
            at[i] = <uint8_t>(48 + number % 10)
            number //= 10

    cdef size_t write_get(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        """Write the frame of a GET, and return its length. The other `write_` functions do the same."""
        cdef size_t body_bytes = GET_HEADER_BYTES + self.key_bytes
        write_header(at, body_bytes, Opcode.GET, self.db, request_id)
        at += FRAME_HEADER_BYTES
        at[0] = self.consistency
        at[1] = 0
        store_u16(at + 2, <uint16_t>self.key_bytes)
        self.write_key(at + GET_HEADER_BYTES, number)
        return FRAME_HEADER_BYTES + body_bytes

    cdef size_t write_put(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        cdef uint8_t* end = self.write_put_body(at + FRAME_HEADER_BYTES, number)
        write_header(at, end - at - FRAME_HEADER_BYTES, Opcode.PUT, self.db, request_id)
        return end - at

    cdef uint8_t* write_put_body(self, uint8_t* at, uint64_t number) noexcept nogil:
        """Write the body of a PUT, and return its end."""
        store_u16(at, <uint16_t>self.key_bytes)
        store_u16(at + 2, 0)
        self.write_key(at + COMMAND_HEADER_BYTES, number)
        at += COMMAND_HEADER_BYTES + self.key_bytes
        memcpy(at, self.value_at, self.value_bytes)
        if self.value_bytes >= 8:
            store_u64(at, self.written)         # makes every value unique
        self.written = self.written + 1
        return at + self.value_bytes

    cdef size_t write_transaction(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        """Write a transaction that puts the key and two others, evenly spaced so that all three are distinct."""
        cdef uint8_t* step = at + FRAME_HEADER_BYTES
        cdef uint8_t* end
        memset(step, 0, COMMAND_HEADER_BYTES + TXN_HEADER_BYTES)
        step += COMMAND_HEADER_BYTES
        store_u16(step + 2, TRANSACTION_KEYS)
        step += TXN_HEADER_BYTES
        for _ in range(TRANSACTION_KEYS):
            end = self.write_put_body(step + STEP_HEADER_BYTES, number)
            number = (number + self.keys // TRANSACTION_KEYS) % self.keys
            store_u32(step, <uint32_t>(end - step - STEP_HEADER_BYTES))
            store_u32(step + 4, Opcode.PUT)     # the opcode and three zero bytes
            step = end
        write_header(at, step - at - FRAME_HEADER_BYTES, Opcode.TXN, self.db, request_id)
        return step - at

    cdef size_t write_scan(self, uint8_t* at, uint64_t request_id, uint64_t number) noexcept nogil:
        cdef size_t body_bytes = SCAN_HEADER_BYTES + self.key_bytes
        write_header(at, body_bytes, Opcode.SCAN, self.db, request_id)
        at += FRAME_HEADER_BYTES
        memset(at, 0, SCAN_HEADER_BYTES)
        at[0] = self.consistency
        store_u16(at + 2, <uint16_t>self.key_bytes)
        store_u32(at + 8, <uint32_t>(1 + splitmix64(&self.random_state) % SCAN_LIMIT))
        store_u32(at + 12, SCAN_LIMIT_BYTES)
        self.write_key(at + SCAN_HEADER_BYTES, number)
        return FRAME_HEADER_BYTES + body_bytes

    # -- for tests ---------------------------------------------------------------------------------------------------

    def sample(self):
        """Return the next operation as (kind, key number, frame).

        The request id is the key number. An insert counts as completed.
        """
        cdef NextOp op
        cdef size_t nbytes
        cdef bytearray buf = bytearray(self.frame_limit_bytes())
        cdef uint8_t[::1] view = buf
        self.next_op(&op)
        if op.kind == OP_SCAN:
            nbytes = self.write_scan(&view[0], op.number, op.number)
        elif op.kind == OP_GET or op.kind == OP_MODIFY:
            nbytes = self.write_get(&view[0], op.number, op.number)
        elif op.kind == OP_TRANSACT:
            nbytes = self.write_transaction(&view[0], op.number, op.number)
        else:
            nbytes = self.write_put(&view[0], op.number, op.number)
        if op.kind == OP_INSERT:
            self.visible = op.number + 1
        return KINDS[op.kind], op.number, bytes(buf[:nbytes])


cdef void write_header(uint8_t* at, size_t body_bytes, uint8_t opcode, uint8_t db, uint64_t request_id) noexcept nogil:
    store_u32(at, <uint32_t>body_bytes)
    at[4] = opcode
    at[5] = 0
    store_u16(at + 6, db)
    store_u64(at + 8, request_id)
