"""Strings as arrays of bits. Bit 0 is the most significant bit of the first byte."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport KeyType
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.strings cimport (
    REDIS_VALUE_BYTES, clamp_span, open_string, read_part, write_part,
)
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option, skip
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_DEL, EVENT_SET, EVENT_SETBIT

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY, KeyRange

cdef extern from *:
    """
    #define FASTKV_COUNT_BLOCKS \\
        long long count = 0; \\
        for (unsigned long long w[4]; blocks--; at += 32) { \\
            memcpy(w, at, 32); \\
            count += __builtin_popcountll(w[0]) + __builtin_popcountll(w[1]) \\
                + __builtin_popcountll(w[2]) + __builtin_popcountll(w[3]); \\
        } \\
        return count;

    #ifdef __x86_64__       /* where the instruction is optional */
    __attribute__((target("popcnt")))
    static long long fastkv_popcnt_blocks(const unsigned char *at, size_t blocks) { FASTKV_COUNT_BLOCKS }
    #endif

    static long long fastkv_count_blocks(const unsigned char *at, size_t blocks) {
    #ifdef __x86_64__
        if (__builtin_cpu_supports("popcnt")) return fastkv_popcnt_blocks(at, blocks);
    #endif
        FASTKV_COUNT_BLOCKS
    }
    """
    ctypedef long long int128_t "__int128"      # holds the sum of any field and increment
    int64_t count_blocks "fastkv_count_blocks"(const uint8_t* at, size_t blocks) nogil      # of 256 bits

cdef enum:
    BYTES_PER_WORK = 128
    FIELD_BYTES = 9                 # that a field of 64 bits can reach into

cdef enum Action:
    GET, SET, INCRBY

cdef enum Operator:
    AND, OR, XOR, NOT, ONLY_LEFT, ONLY_RIGHT

cdef enum Overflow:
    WRAP, SATURATE, FAIL

# One subcommand of BITFIELD.
cdef struct Step:
    Action action
    Overflow overflow
    bint is_signed
    int width
    int64_t offset
    int64_t operand

cdef dict OPERATORS = {b"and": AND, b"or": OR, b"xor": XOR}
# These combine the union of the other keys, on the left, with the first key.
cdef dict FIRST_KEY_OPERATORS = {b"diff": ONLY_RIGHT, b"diff1": ONLY_LEFT, b"andor": AND}


cdef int64_t to_offset(bytes text, int unit=1) except -1:
    cdef bytes message = b"ERR bit offset is not an integer or out of range"
    cdef int128_t offset = <int128_t>to_integer(borrow(text), message) * unit
    if not 0 <= offset < <int64_t>REDIS_VALUE_BYTES * 8:
        raise ReplyError(message)
    return <int64_t>offset


cdef int to_unit(Key text) except -1:
    """Parse BYTE or BIT, and return its number of bits."""
    if is_option(text, "byte"):
        return 8
    if is_option(text, "bit"):
        return 1
    raise ReplyError(SYNTAX)


cdef inline bint bit_at(Key data, int64_t offset) noexcept:
    return offset >> 3 < data.nbytes and data.at[offset >> 3] & 0x80 >> (offset & 7) != 0


cdef inline void store_bit(uint8_t* data, int64_t offset, bint bit) noexcept:
    cdef uint8_t mask = 0x80 >> (offset & 7)
    data[offset >> 3] = data[offset >> 3] | mask if bit else data[offset >> 3] & ~mask


# -- single bits -------------------------------------------------------------------------------------------------------

cdef int getbit(Context c, Arguments arguments) except -1:
    cdef int64_t offset = to_offset(arguments[2])
    open_string(c, arguments.at(1))
    return c.reply.integer(bit_at(read_part(c, arguments.at(1), offset >> 3, 1), offset & 7))


cdef int setbit(Context c, Arguments arguments) except -1:
    cdef int64_t offset = to_offset(arguments[2])
    if arguments[3] != b"0" and arguments[3] != b"1":
        raise ReplyError(b"ERR bit is not an integer or out of range")
    open_string(c, arguments.at(1))
    cdef Key old = read_part(c, arguments.at(1), offset >> 3, 1)
    cdef uint8_t byte = old.at[0] if old.nbytes else 0
    cdef bint bit = arguments[3] == b"1", previous = bit_at(old, offset & 7)
    if bit != previous or not old.nbytes:       # an unchanged value must not notify watchers
        store_bit(&byte, offset & 7, bit)
        write_part(c, arguments.at(1), offset >> 3, Key(&byte, 1))
        c.notify(arguments.at(1), EVENT_SETBIT)
    return c.reply.integer(previous)


# -- ranges of bits ----------------------------------------------------------------------------------------------------

cdef Key read_bits(Context c, Key key, int64_t start, int64_t stop) except *:
    """Return the bytes that have the bits [start, stop)."""
    cdef Py_ssize_t nbytes = ((stop + 7) >> 3) - (start >> 3)
    c.workspace.spend(nbytes // BYTES_PER_WORK)
    return read_part(c, key, start >> 3, nbytes)


cdef int64_t count_bits(Key data, int64_t start, int64_t stop) noexcept:
    cdef int64_t count = 0
    while start < stop:
        if start & 7 or stop - start < 256:
            count += bit_at(data, start)
            start += 1
        else:
            count += count_blocks(data.at + (start >> 3), (stop - start) >> 8)
            start += (stop - start) & ~255
    return count


cdef inline uint64_t differing_bits(const uint8_t* at, uint64_t word) noexcept:
    """Return 0 if four words all equal `word`."""
    return load_u64(at) ^ word | load_u64(at + 8) ^ word | load_u64(at + 16) ^ word | load_u64(at + 24) ^ word


cdef int64_t find_bit(Key data, int64_t start, int64_t stop, bint bit) noexcept:
    """Return the first offset in [start, stop) that has this bit, or `stop`."""
    cdef uint64_t without = 0 if bit else ~(<uint64_t>0)
    while start < stop and bit_at(data, start) != bit:
        start += 1
        while not start & 7 and stop - start >= 256 and not differing_bits(data.at + (start >> 3), without):
            start += 256
    return start


cdef int bitcount(Context c, Arguments arguments) except -1:
    cdef int64_t start = 0, stop = -1
    cdef int unit = 8
    if arguments.count not in (2, 4, 5):
        raise ReplyError(SYNTAX)
    if arguments.count > 2:
        start, stop = to_integer(arguments.at(2)), to_integer(arguments.at(3))
    if arguments.count == 5:
        unit = to_unit(arguments.at(4))
    cdef Py_ssize_t nbytes = open_string(c, arguments.at(1))
    if nbytes < 0 or stop < start < 0 or not clamp_span(&start, &stop, nbytes * 8 // unit):
        return c.reply.integer(0)
    start, stop = start * unit, stop * unit
    return c.reply.integer(count_bits(read_bits(c, arguments.at(1), start, stop), start & 7, stop - (start & ~7)))


cdef int bitpos(Context c, Arguments arguments) except -1:
    cdef int64_t found, bit = to_integer(arguments.at(2)), start = 0, stop = -1
    cdef int unit = 8
    if bit != 0 and bit != 1:
        raise ReplyError(b"ERR The bit argument must be 1 or 0.")
    if arguments.count > 6:
        raise ReplyError(SYNTAX)
    if arguments.count > 3:
        start = to_integer(arguments.at(3))
    if arguments.count > 5:
        unit = to_unit(arguments.at(5))
    if arguments.count > 4:
        stop = to_integer(arguments.at(4))
    cdef Py_ssize_t nbytes = open_string(c, arguments.at(1))
    if nbytes < 0:
        return c.reply.integer(-bit)
    if not clamp_span(&start, &stop, nbytes * 8 // unit):
        return c.reply.integer(-1)
    start, stop = start * unit, stop * unit
    cdef int64_t first = start & ~7
    found = first + find_bit(read_bits(c, arguments.at(1), start, stop), start - first, stop - first, bit)
    # Without an explicit end, the string counts as followed by zeros.
    return c.reply.integer(found if found < stop or (not bit and arguments.count <= 4) else -1)


cdef inline uint64_t combine_words(uint64_t left, uint64_t right, Operator operation) noexcept:
    if operation == AND:
        return left & right
    if operation in (ONLY_LEFT, ONLY_RIGHT):
        return (left ^ right) & (left if operation == ONLY_LEFT else right)
    return left | right if operation == OR else left ^ right if operation == XOR else ~right


cdef void combine(bytes result, Key source, Operator operation) noexcept:
    """Apply an operation to `result`, which is at least as long as `source`."""
    cdef uint8_t* out = result
    cdef Py_ssize_t i, whole_bytes = source.nbytes & ~7
    for i in range(0, whole_bytes, 8):
        store_u64(out + i, combine_words(load_u64(out + i), load_u64(source.at + i), operation))
    for i in range(whole_bytes, source.nbytes):
        out[i] = <uint8_t>combine_words(out[i], source.at[i], operation)
    if operation in (AND, ONLY_RIGHT):
        memset(out + source.nbytes, 0, len(result) - source.nbytes)


cdef bytes padded_copy(Context c, Key data, Py_ssize_t nbytes):
    """Return a copy with at least `nbytes`, which the caller may modify. This does not pause."""
    nbytes = max(nbytes, data.nbytes)
    c.check_length(nbytes)
    c.workspace.work += nbytes >> 9
    cdef bytes copy = PyBytes_FromStringAndSize(NULL, nbytes)
    memcpy(<char*>copy, data.at, data.nbytes)
    memset(<char*>copy + data.nbytes, 0, nbytes - data.nbytes)
    return copy


cdef Key read_source(Context c, Key key) except *:
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_STRING)
    return empty() if value is None else value.stored


cdef bytes with_source(Context c, bytes result, Key source, Operator operation):
    """Apply an operation to `result`, and return that or a longer copy."""
    if source.nbytes > len(result):
        result = padded_copy(c, borrow(result), source.nbytes)
    combine(result, source, operation)
    return result


cdef bytes combine_keys(Context c, Arguments arguments, Py_ssize_t first, Operator operation):
    cdef bytes result = padded_copy(c, read_source(c, arguments.at(first)), 0)
    cdef Py_ssize_t i
    for i in range(first + 1, arguments.count):
        c.workspace.spend(len(result) // BYTES_PER_WORK)
        result = with_source(c, result, read_source(c, arguments.at(i)), operation)
    return result


cdef bytes bits_of_one_key(Context c, Arguments arguments):
    """Return the bits that an odd number of the keys have, except those that several have."""
    cdef bytes common, odd = b"", several = b""
    cdef Py_ssize_t i
    cdef Key source
    for i in range(3, arguments.count):
        c.workspace.spend(4 * len(odd) // BYTES_PER_WORK)
        source = read_source(c, arguments.at(i))
        common = with_source(c, padded_copy(c, borrow(odd), 0), source, AND)
        several = with_source(c, several, borrow(common), OR)
        odd = with_source(c, odd, source, XOR)
    return with_source(c, odd, borrow(several), ONLY_LEFT)


cdef int bitop(Context c, Arguments arguments) except -1:
    cdef bytes result, name = arguments[1].lower(), target = arguments[2]
    if name == b"not":
        if arguments.count != 4:
            raise ReplyError(b"ERR BITOP NOT must be called with a single source key.")
        result = combine_keys(c, arguments, 3, OR)
        combine(result, borrow(result), NOT)
    elif name == b"one":
        result = bits_of_one_key(c, arguments)
    elif name in OPERATORS:
        result = combine_keys(c, arguments, 3, OPERATORS[name])
    elif name not in FIRST_KEY_OPERATORS:
        raise ReplyError(SYNTAX)
    elif arguments.count == 4:
        raise ReplyError(b"ERR BITOP %b must be called with at least two source keys." % name.upper())
    else:
        result = combine_keys(c, arguments, 4, OR)
        result = with_source(c, result, read_source(c, arguments.at(3)), FIRST_KEY_OPERATORS[name])
    if result:
        c.put(borrow(target), KeyType.TYPE_STRING, borrow(result), 0)
        c.notify(borrow(target), EVENT_SET)
    elif c.delete(borrow(target)):
        c.notify(borrow(target), EVENT_DEL)
    return c.reply.integer(len(result))


# -- fields ------------------------------------------------------------------------------------------------------------

cdef Overflow to_overflow(Key text) except *:
    if is_option(text, "wrap"):
        return WRAP
    if is_option(text, "sat"):
        return SATURATE
    if is_option(text, "fail"):
        return FAIL
    raise ReplyError(b"ERR Invalid OVERFLOW type specified")


cdef int parse_field(bytes kind, bytes offset, Step* step) except -1:
    cdef bytes message = (
        b"ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
    cdef int64_t width = to_integer(skip(borrow(kind), min(1, len(kind))), message)
    step.is_signed = kind.startswith(b"i")
    if not (step.is_signed or kind.startswith(b"u")) or not 1 <= width <= 63 + step.is_signed:
        raise ReplyError(message)
    step.width = <int>width
    step.offset = to_offset(offset[1:], step.width) if offset.startswith(b"#") else to_offset(offset)
    return 0


cdef bint next_step(Arguments arguments, Py_ssize_t* at, Step* step) except -1:
    """Parse the subcommand at position `at`, and advance. Return False at the end. `step.overflow` carries over."""
    cdef Py_ssize_t i = at[0]
    while i + 1 < arguments.count and is_option(arguments.at(i), "overflow"):
        step.overflow = to_overflow(arguments.at(i + 1))
        i += 2
    if i == arguments.count:
        return False
    step.action = SET if is_option(arguments.at(i), "set") else INCRBY if is_option(arguments.at(i), "incrby") else GET
    at[0] = i + (3 if step.action == GET else 4)
    if at[0] > arguments.count or (step.action == GET and not is_option(arguments.at(i), "get")):
        raise ReplyError(SYNTAX)
    parse_field(arguments[i + 1], arguments[i + 2], step)
    step.operand = 0 if step.action == GET else to_integer(arguments.at(i + 3))
    return True


cdef int64_t wrapped(uint64_t bits, const Step* step) noexcept:
    """Return the number in the lowest bits, as many as the field has."""
    cdef int unused = 64 - step.width
    return <int64_t>(bits << unused) >> unused if step.is_signed else <int64_t>(bits << unused >> unused)


cdef int64_t load_field(Key data, const Step* step) noexcept:
    """Return a field, given the bytes from its first one on."""
    cdef uint64_t bits = 0
    cdef int i
    for i in range(step.width):
        bits = bits << 1 | <uint64_t>bit_at(data, (step.offset & 7) + i)
    return wrapped(bits, step)


cdef bint run_step(Context c, Key key, const Step* step) except -1:
    """Execute a subcommand, write its reply, and return whether it has changed anything."""
    cdef Key part = read_bits(c, key, step.offset, step.offset + step.width)
    cdef uint8_t[FIELD_BYTES] data
    memcpy(data, part.at, part.nbytes)
    part.at = data
    cdef int64_t new, old = load_field(part, step)
    cdef int64_t highest = <int64_t>((<uint64_t>1 << step.width - step.is_signed) - 1)
    cdef int64_t lowest = -highest - 1 if step.is_signed else 0
    cdef int128_t exact = <int128_t>old + step.operand
    cdef int i
    if step.action == SET:
        exact = <int128_t>step.operand if step.is_signed else <int128_t><uint64_t>step.operand
    new = wrapped(<uint64_t>exact, step)
    if new != exact and step.overflow == FAIL:
        c.reply.null()
        return False
    if new != exact and step.overflow == SATURATE:
        new = highest if exact > highest else lowest
    c.reply.integer(old if step.action == SET else new)
    if new == old:
        return False
    for i in range(step.width):
        store_bit(data, (step.offset & 7) + i, new >> step.width - 1 - i & 1)
    write_part(c, key, step.offset >> 3, part)
    return True


cdef int run_steps(Context c, Arguments arguments, bint may_write) except -1:
    """Parse all subcommands once to validate them and to size the string, and again to execute them."""
    cdef Py_ssize_t at = 2, count = 0, written_bytes = 0
    cdef Step step
    while next_step(arguments, &at, &step):
        c.workspace.spend(4)
        count += 1
        if step.action != GET:
            written_bytes = max(written_bytes, (step.offset + step.width + 7) >> 3)
    if written_bytes and not may_write:
        raise ReplyError(b"ERR BITFIELD_RO only supports the GET subcommand")
    cdef bint changed = written_bytes > max(0, open_string(c, arguments.at(1)))
    if changed:
        write_part(c, arguments.at(1), written_bytes, empty())
    c.reply.array(count)
    at, step.overflow = 2, WRAP
    while next_step(arguments, &at, &step):
        c.workspace.spend(4)
        changed |= run_step(c, arguments.at(1), &step)
    return c.notify(arguments.at(1), EVENT_SETBIT) if changed else 0


cdef int bitfield(Context c, Arguments arguments) except -1:
    return run_steps(c, arguments, True)


cdef int bitfield_ro(Context c, Arguments arguments) except -1:
    return run_steps(c, arguments, False)


def _key_flags_of_bitfield(arguments):
    operations = {word.lower() for word in arguments[2:]}
    return "RW access update" if operations & {b"set", b"incrby"} else "RO access"


cdef CommandGroup commands = CommandGroup("bitmap")
commands.add(getbit, 3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "GETBIT key offset.")
commands.add(
    setbit, 4, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom"),
    "SETBIT key offset 0|1: set a bit and return its previous value.")
commands.add(
    bitcount, -2, 0, Spec(ONE_KEY, "RO access", flags=""),
    "BITCOUNT key [start end [BYTE|BIT]]: count set bits.")
commands.add(
    bitpos, -3, 0, Spec(ONE_KEY, "RO access", flags=""),
    "BITPOS key 0|1 [start [end [BYTE|BIT]]]: return the offset of the first such bit.")
commands.add(
    bitop, -4, WRITES, Spec(KeyRange(2, -1, 1), "OW update", "RO access", flags="denyoom"),
    "BITOP AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destination key …: store the result; return its length.")
commands.add(
    bitfield, -2, WRITES,
    Spec(ONE_KEY, "RW access update variable_flags", flags="denyoom", key_flags_for=_key_flags_of_bitfield),
    "BITFIELD key [GET type offset|SET type offset value|INCRBY type offset increment|OVERFLOW WRAP|SAT|FAIL] ….")
commands.add(bitfield_ro, -2, 0, Spec(ONE_KEY, "RO access", flags="fast"), "BITFIELD_RO key [GET type offset] ….")
