"""HyperLogLog, in the string format of Redis, so that GET, SET and RDB files carry it between the two.

    string:  "HYLL" | u8 Encoding | 3 unused bytes | u64 cached count, with STALE_COUNT unless it is valid | registers

    dense:   6 bits for each register, starting at the lowest bit of the first byte
    sparse:  runs of equal registers, whose lengths and values are stored less one:
             00llllll, or 01llllll llllllll: zeros
             1vvvvvll: another value

PFCOUNT never stores its result, so it is a read. The estimator is from Otmar Ertl, "New cardinality estimation
algorithms for HyperLogLog sketches" (2017), section 3.
"""

cimport cython
from libc.math cimport INFINITY, llround, log, sqrt
from libc.stdint cimport INT64_MIN, int64_t, uint16_t, uint64_t, uint8_t
from libc.string cimport memcmp, memcpy, memset

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport (
    Cursor, cursor_init, cursor_left, load_partial, load_u16, load_u32, load_u64, read_u8, store_u16, store_u64,
)
from fastkv._core.internal_key cimport Key, hash_key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.strings cimport update
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.encoding.slices cimport are_equal, borrow
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_PFADD

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_KEYS, ONE_KEY

cdef extern from *:
    """
    typedef uint64_t fastkv_groups __attribute__((vector_size(16), aligned(8), may_alias));

    /* Raise the registers of two groups to those at `at`. A group is the upper 48 bits of a word; the rest is 0. */
    static inline void fastkv_raise_groups(uint64_t *groups, const uint8_t *at) {
        const uint64_t top = 0x8208208208200000;                    /* the highest bit of each register */
        uint64_t first, second;
        memcpy(&first, at - 2, 8);
        memcpy(&second, at + 4, 8);
        fastkv_groups ours = *(fastkv_groups *)groups, theirs = {first, second}, different = ours ^ theirs;
        fastkv_groups wins = (theirs | top) - (ours & ~top);        /* by their other bits */
        wins = (wins ^ ((wins ^ theirs) & different)) & top;
        *(fastkv_groups *)groups = ours ^ (different & (wins | (wins - (wins >> 5))));
    }
    """
    void raise_groups "fastkv_raise_groups"(uint64_t* groups, const uint8_t* at) nogil
    int trailing_zeros "__builtin_ctzll"(unsigned long long bits) nogil

cdef enum:
    INDEX_BITS = 14
    REGISTERS = 1 << INDEX_BITS
    REGISTER_BITS = 6
    REGISTER_MASK = (1 << REGISTER_BITS) - 1
    MAX_RANK = 65 - INDEX_BITS
    GROUP_BYTES = 6                 # eight registers, which are handled as one word
    GROUPS = REGISTERS >> 3
    PAIRS = 1 << 2 * REGISTER_BITS  # the values of two registers
    ENCODING_AT = 4
    COUNT_AT = 8
    HEADER_BYTES = 16
    DENSE_BYTES = HEADER_BYTES + (REGISTERS * REGISTER_BITS >> 3)
    MAX_SPARSE_BYTES = 3000         # the default of `hll-sparse-max-bytes`
    MAX_SPARSE_RANK = 32
    MAX_SHORT_ZEROS = 64
    MAX_VALUE_RUN = 4
    LONG_ZEROS = 0x40
    VALUE_RUN = 0x80
    CACHED_ESTIMATES = 256
    WORK_PER_PASS = 100             # over all registers

cdef enum Encoding:
    DENSE, SPARSE

cdef uint64_t STALE_COUNT = 1ULL << 63
cdef list estimates = [(b"", 0)] * CACHED_ESTIMATES      # recent strings and their estimates, by the hash of the key
cdef bytes NOT_A_SKETCH = b"WRONGTYPE Key is not a valid HyperLogLog string value."
cdef bytes CORRUPT = b"INVALIDOBJ Corrupted HLL object detected"


cdef uint64_t hash_element(Key element) noexcept:
    """Return the MurmurHash64A of an element. The format fixes the function and its seed."""
    cdef uint64_t factor = 0xC6A4A7935BD1E995ULL, state = 0xADC83B19ULL ^ <uint64_t>element.nbytes * factor, word
    cdef Py_ssize_t at = 0
    while at + 8 <= element.nbytes:
        word = load_u64(element.at + at) * factor
        state = (state ^ (word ^ word >> 47) * factor) * factor
        at += 8
    if at < element.nbytes:
        state = (state ^ load_partial(element.at + at, element.nbytes - at)) * factor
    state = (state ^ state >> 47) * factor
    return state ^ state >> 47


cdef double sigma(double x) noexcept:
    """Sum the series that corrects the estimate for the share of empty registers."""
    cdef double total = x, previous = -1, weight = 1
    if x == 1:
        return INFINITY
    while total != previous:
        x *= x
        previous, total, weight = total, total + x * weight, weight * 2
    return total


cdef double tau(double x) noexcept:
    """Sum the series that corrects the estimate for the share of registers below MAX_RANK."""
    cdef double total = 1 - x, previous = -1, weight = 1
    if x == 0 or x == 1:
        return 0
    while total != previous:
        x, weight = sqrt(x), weight / 2
        previous, total = total, total - (1 - x) * (1 - x) * weight
    return total / 3


cdef inline uint64_t load_group(const uint8_t* at) noexcept:
    return load_u32(at) | <uint64_t>load_u16(at + 4) << 32


cdef inline void raise_all(uint64_t* groups, const uint8_t* dense) noexcept:
    """Raise the registers of all groups to those of a dense string."""
    cdef Py_ssize_t i
    for i in range(GROUPS // 2):
        raise_groups(groups + 2 * i, dense + HEADER_BYTES + 2 * GROUP_BYTES * i)


@cython.final
cdef class Sketch:
    """The registers of a HyperLogLog, kept as a dense string. A new one is empty."""

    cdef uint8_t[DENSE_BYTES + 8] dense     # with padding for loads at the end
    cdef bint must_be_dense                 # as in Redis, a dense string never becomes sparse again

    cdef inline int rank_at(self, int index) noexcept:
        cdef int bit = index * REGISTER_BITS
        return load_u16(self.dense + HEADER_BYTES + (bit >> 3)) >> (bit & 7) & REGISTER_MASK

    cdef inline bint raise_rank(self, int index, int rank) noexcept:
        """Set a register unless its value is at least `rank`, and return whether it has changed."""
        cdef int bit = index * REGISTER_BITS, current = self.rank_at(index)
        cdef uint8_t* at = self.dense + HEADER_BYTES + (bit >> 3)
        if rank <= current:
            return False
        store_u16(at, load_u16(at) ^ (current ^ rank) << (bit & 7))
        return True

    cdef int next_used(self, int index) noexcept:
        """Return the first register from `index` on that is not zero, or REGISTERS."""
        while index < REGISTERS and not self.rank_at(index):
            index += 1 if load_u64(self.dense + HEADER_BYTES + (index * REGISTER_BITS >> 3)) else 8
        return min(index, <int>REGISTERS)

    cdef bint add(self, Key element) noexcept:
        cdef uint64_t bits = hash_element(element)
        return self.raise_rank(bits % REGISTERS, 1 + trailing_zeros(bits >> INDEX_BITS | 1ULL << (MAX_RANK - 1)))

    cdef void merge(self, uint64_t* groups) noexcept:
        """Raise the registers to those that `raise_all` has collected."""
        cdef Py_ssize_t i
        raise_all(groups, self.dense)
        for i in range(GROUPS):
            store_u64(self.dense + HEADER_BYTES + i * GROUP_BYTES, groups[i] >> 16)
        self.must_be_dense = True

    cdef int64_t estimate(self) noexcept:
        cdef int[REGISTER_MASK + 1] counts
        cdef uint16_t[PAIRS] pairs      # counting two registers at a time halves the increments
        cdef double registers = REGISTERS
        cdef uint64_t group
        cdef int i, rank
        memset(counts, 0, sizeof(counts))
        memset(pairs, 0, sizeof(pairs))
        for i in range(GROUPS):
            group = load_group(self.dense + HEADER_BYTES + i * GROUP_BYTES)
            pairs[group & 0xFFF] += 1
            pairs[group >> 12 & 0xFFF] += 1
            pairs[group >> 24 & 0xFFF] += 1
            pairs[group >> 36] += 1
        for i in range(PAIRS):
            if pairs[i]:
                counts[i & REGISTER_MASK] += pairs[i]
                counts[i >> REGISTER_BITS] += pairs[i]
        cdef double total = registers * tau(1 - counts[<int>MAX_RANK] / registers)
        for rank in range(MAX_RANK - 1, 0, -1):
            total = (total + counts[rank]) / 2
        total += registers * sigma(counts[0] / registers)
        if not total:       # only a crafted string saturates every register; this is Redis' reply on x86-64
            return INT64_MIN
        return llround(registers * registers / (2 * log(2)) / total)

    cdef int read_sparse(self, Key string) except -1:
        cdef int index = 0, run, i
        cdef uint8_t code = 0, low = 0
        cdef Cursor cursor
        cursor_init(&cursor, string.at + HEADER_BYTES, string.nbytes - HEADER_BYTES)
        while index < REGISTERS and read_u8(&cursor, &code) == 0:
            if code & VALUE_RUN:
                run = code % MAX_VALUE_RUN + 1
                for i in range(index, min(index + run, <int>REGISTERS)):
                    self.raise_rank(i, (code - VALUE_RUN) // MAX_VALUE_RUN + 1)
            elif not code & LONG_ZEROS:
                run = code + 1
            elif read_u8(&cursor, &low) == 0:
                run = ((code - LONG_ZEROS) << 8 | low) + 1
            else:
                break
            index += run
        if cursor_left(&cursor) or index != REGISTERS:
            raise ReplyError(CORRUPT)
        return 0

    cdef Py_ssize_t write_sparse(self, uint8_t* out) noexcept:
        """Write the runs after the header in `out`, and return the total length; 0 if they do not fit."""
        cdef Py_ssize_t at = HEADER_BYTES
        cdef int index = 0, rank, run
        while index < REGISTERS:
            rank = self.rank_at(index)
            run = 1 if rank else self.next_used(index) - index
            if rank > MAX_SPARSE_RANK or at + 1 + (run > MAX_SHORT_ZEROS) > MAX_SPARSE_BYTES:
                return 0
            if rank:
                while run < MAX_VALUE_RUN and self.rank_at(index + run) == rank:     # the padding ends the last run
                    run += 1
                out[at] = VALUE_RUN + (rank - 1) * MAX_VALUE_RUN + run - 1
            elif run > MAX_SHORT_ZEROS:
                out[at], out[at + 1], at = LONG_ZEROS | (run - 1) >> 8, (run - 1) & 0xFF, at + 1
            else:
                out[at] = run - 1
            index, at = index + run, at + 1
        return at


cdef Value find_sketch(Context c, Key key):
    """Return a string with a valid header, or None if the key is missing."""
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_STRING)
    if value is None:
        return None
    cdef Key string = value.stored
    if string.nbytes < HEADER_BYTES or memcmp(string.at, b"HYLL", 4) or string.at[<int>ENCODING_AT] > SPARSE:
        raise ReplyError(NOT_A_SKETCH)
    if string.at[<int>ENCODING_AT] == DENSE and string.nbytes != DENSE_BYTES:
        raise ReplyError(NOT_A_SKETCH)
    return value


cdef Sketch load(Context c, Value value):
    """Copy the result of `find_sketch`, which must not have been invalidated since."""
    cdef Sketch sketch = Sketch.__new__(Sketch)
    if value is not None and value.stored.at[<int>ENCODING_AT] == DENSE:
        memcpy(sketch.dense, value.stored.at, DENSE_BYTES)
        sketch.must_be_dense = True
    elif value is not None:
        sketch.read_sparse(value.stored)
    c.workspace.spend(WORK_PER_PASS)
    return sketch


cdef int save(Context c, Key key, Value old, Sketch sketch) except -1:
    cdef uint8_t[MAX_SPARSE_BYTES] sparse
    cdef Py_ssize_t nbytes = 0 if sketch.must_be_dense else sketch.write_sparse(sparse)
    cdef uint8_t* string = &sparse[0] if nbytes else &sketch.dense[0]
    memcpy(string, b"HYLL\0\0\0\0", COUNT_AT)
    string[<int>ENCODING_AT] = SPARSE if nbytes else DENSE
    store_u64(string + COUNT_AT, STALE_COUNT)
    return update(c, key, old, Key(string, nbytes or DENSE_BYTES), EVENT_PFADD)


cdef Sketch load_union(Context c, Arguments arguments):
    cdef Sketch union = load(c, find_sketch(c, arguments.at(1)))
    cdef uint64_t[GROUPS] groups
    cdef bint has_dense = False
    cdef Py_ssize_t i
    cdef Value value
    memset(groups, 0, sizeof(groups))
    for i in range(2, arguments.count):
        c.workspace.spend(WORK_PER_PASS)
        value = find_sketch(c, arguments.at(i))
        if value is not None and value.stored.at[<int>ENCODING_AT] == DENSE:
            raise_all(groups, value.stored.at)
            has_dense = True
        elif value is not None:
            union.read_sparse(value.stored)
    if has_dense:
        union.merge(groups)
    return union


cdef int pfadd(Context c, Arguments arguments) except -1:
    cdef Value old = find_sketch(c, arguments.at(1))
    cdef Sketch sketch = load(c, old)
    cdef bint changed = old is None
    cdef Py_ssize_t i
    for i in range(2, arguments.count):
        c.workspace.spend(1 + (arguments.at(i).nbytes >> 8))
        changed |= sketch.add(arguments.at(i))
    if changed:
        save(c, arguments.at(1), old, sketch)
    return c.reply.integer(changed)


cdef int64_t cached_estimate(Context c, Key key, Value value) except? -1:
    """Return the estimate for a result of `find_sketch`. The cache compares the strings, so it is never outdated."""
    cdef Py_ssize_t slot = hash_key(key.at, key.nbytes) % CACHED_ESTIMATES
    cdef bytes string
    cdef int64_t estimate
    string, estimate = estimates[slot]
    if not are_equal(borrow(string), value.stored):
        string = key_bytes(value.stored) if value.stored.nbytes <= DENSE_BYTES else b""
        estimate = load(c, value).estimate()
        estimates[slot] = string, estimate
    return estimate


cdef int pfcount(Context c, Arguments arguments) except -1:
    cdef Value value = find_sketch(c, arguments.at(1))
    if arguments.count == 2 and value is not None and not load_u64(value.stored.at + COUNT_AT) & STALE_COUNT:
        return c.reply.integer(load_u64(value.stored.at + COUNT_AT))
    if arguments.count > 2 or value is None:
        return c.reply.integer(load_union(c, arguments).estimate())
    return c.reply.integer(cached_estimate(c, arguments.at(1), value))


cdef int pfmerge(Context c, Arguments arguments) except -1:
    cdef Sketch union = load_union(c, arguments)
    save(c, arguments.at(1), find_sketch(c, arguments.at(1)), union)
    return c.reply.ok()


cdef CommandGroup commands = CommandGroup("hyperloglog")
commands.add(
    pfadd, -2, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "PFADD key [element …]: return whether the estimate may have changed.")
commands.add(
    pfcount, -2, 0, Spec(ALL_KEYS, "RW access", flags=""),
    "PFCOUNT key …: estimate the number of distinct elements in the union.")
commands.add(
    pfmerge, -2, WRITES, Spec(ALL_KEYS, "RW access insert", "RO access", flags="denyoom"),
    "PFMERGE destination [source …]: add the sources to the destination.")
