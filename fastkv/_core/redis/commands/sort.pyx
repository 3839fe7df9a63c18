"""SORT and SORT_RO. Strings are compared as bytes, not by locale, so that every node gives the same answer."""

cimport cython
from libc cimport errno
from libc.math cimport isnan
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport strtod

from fastkv._core.codes cimport KeyType, MAX_KEY_BYTES
from fastkv._core.decimal cimport read_strict_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, SCORE_BYTES, create_collection, hashed, open_collection, store_score,
)
from fastkv._core.redis.collections.hash_fields cimport live_value
from fastkv._core.redis.collections.tree cimport TreeCursor, visit_range
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.sorted_sets cimport save_result
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.helpers.sorting cimport Rows, new_rows
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option, nothing, skip
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_SORTSTORE

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, WRONG_TYPE, ReplyError
from fastkv._core.redis.declarations.key_specs import SortKeys

cdef enum:
    BYTES_PER_WORK = 64


@cython.final
cdef class Pattern:
    """An argument of BY or GET: `#`, `prefix*suffix` or `prefix*suffix->field`. Any other text names nothing."""

    cdef bint is_element
    cdef bint has_star
    cdef bytes prefix
    cdef bytes suffix
    cdef bytes field                # hashed; None for a string key
    cdef bytes found                # keeps the result of `look_up` alive

    cdef Key look_up(self, Context c, Key element) except *:
        """Return the value that the pattern names for an element, until the next call. It may have no address."""
        cdef bytes key
        cdef Value value
        c.workspace.spend(1)
        if self.is_element:
            return element
        if not self.has_star or len(self.prefix) + element.nbytes + len(self.suffix) > MAX_KEY_BYTES:
            return nothing()
        key = self.prefix + key_bytes(element) + self.suffix
        value = c.get(borrow(key))
        if value is None or value.key_type != (KeyType.TYPE_STRING if self.field is None else KeyType.TYPE_HASH):
            return nothing()
        if self.field is None:
            self.found = value.data
        else:
            self.found = live_value(open_collection(c, borrow(key), KeyType.TYPE_HASH), self.field)
        return nothing() if self.found is None else borrow(self.found)


cdef Pattern to_pattern(bytes text):
    cdef Pattern pattern = Pattern.__new__(Pattern)
    pattern.prefix, star, pattern.suffix = text.partition(b"*")
    pattern.is_element, pattern.has_star = text == b"#", star
    suffix, _, field = pattern.suffix.partition(b"->")
    if field:
        pattern.suffix, pattern.field = suffix, hashed(field)
    return pattern


@cython.final
cdef class Options:
    """The options of one command."""

    cdef Pattern by                 # None to sort by the elements themselves
    cdef list outputs               # a Pattern for each GET
    cdef bytes destination
    cdef int64_t offset
    cdef int64_t count              # negative for all
    cdef bint descending
    cdef bint alpha
    cdef bint unsorted


cdef Options parse_options(Context c, Arguments arguments, bint may_store):
    cdef Options options = Options.__new__(Options)
    cdef Py_ssize_t i = 2, remaining
    cdef Key option
    options.outputs, options.count = [], -1
    while i < arguments.count:
        c.workspace.spend(4)
        option, remaining = arguments.at(i), arguments.count - i - 1
        if is_option(option, b"asc") or is_option(option, b"desc"):
            options.descending = is_option(option, b"desc")
        elif is_option(option, b"alpha"):
            options.alpha = True
        elif remaining >= 2 and is_option(option, b"limit"):
            options.offset, options.count = to_integer(arguments.at(i + 1)), to_integer(arguments.at(i + 2))
            i += 2
        elif remaining and may_store and is_option(option, b"store"):
            i += 1
            options.destination = arguments[i]
        elif remaining and is_option(option, b"by"):
            i += 1
            options.by = to_pattern(arguments[i])
            options.unsorted |= not options.by.has_star
        elif remaining and is_option(option, b"get"):
            i += 1
            options.outputs.append(to_pattern(arguments[i]))
        else:
            raise ReplyError(SYNTAX)
        i += 1
    if not options.outputs:
        options.outputs.append(to_pattern(b"#"))
    return options


cdef double to_weight(Key text) except? -1:
    """Parse a number to sort by. A missing or empty one is 0."""
    cdef char* end = NULL
    cdef int64_t integer = 0
    cdef double weight
    if not text.nbytes or read_strict_decimal(text.at, text.nbytes, &integer):      # much faster than strtod
        return integer
    cdef bytes terminated = key_bytes(text)
    errno.errno = 0
    weight = strtod(terminated, &end)
    if end[0] or errno.errno == errno.ERANGE or isnan(weight):
        raise ReplyError(b"ERR One or more scores can't be converted into double")
    return weight


cdef int add_row(Context c, Rows rows, Key element, Options options) except -1:
    """Add a row that ends with an element. Its number is the length of what precedes that."""
    cdef uint8_t[SCORE_BYTES] encoded
    if options.unsorted or options.alpha and options.by is None:
        return rows.add(element, empty(), 0)
    element = c.join(element, empty())
    cdef Key weight = element if options.by is None else options.by.look_up(c, element)
    c.workspace.spend(1 + weight.nbytes // BYTES_PER_WORK)
    if not options.alpha:           # equal numbers are ordered by element
        return rows.add(store_score(encoded, to_weight(weight)), element, SCORE_BYTES)
    cdef bytes key = b"" if weight.at == NULL else b"+" + key_bytes(weight)     # a missing value precedes an empty one
    return rows.add(borrow(key), element, len(key), True)


cdef Rows read_rows(Context c, Collection source, Py_ssize_t start, Py_ssize_t stop, Options options):
    """Return the rows of a range in ascending order. Equal strings keep their order, also once DESC reverses them."""
    cdef Py_ssize_t prefix_bytes = HASH_BYTES if source.key_type == KeyType.TYPE_SET else SCORE_BYTES
    cdef bint is_list = source.key_type == KeyType.TYPE_LIST
    cdef TreeCursor items = visit_range(source.items, start, stop, options.descending and not options.unsorted)
    cdef Rows rows = new_rows(c.workspace)
    while items.advance():
        if is_list:
            add_row(c, rows, items.value(), options)
        else:
            add_row(c, rows, skip(items.key(), prefix_bytes), options)
    if not options.unsorted:
        rows.sort()
    return rows


cdef Rows select_rows(Context c, Key key, Options options):
    """Return rows in ascending order, and set `offset` and `count` to those within LIMIT."""
    cdef Value value = c.inspect(key)
    cdef Collection source
    cdef Py_ssize_t length, start
    if value is None:
        options.count = 0
        return None
    if value.key_type not in (KeyType.TYPE_LIST, KeyType.TYPE_SET, KeyType.TYPE_SORTED_SET):
        raise ReplyError(WRONG_TYPE)
    source = open_collection(c, key, value.key_type)
    if options.unsorted and value.key_type == KeyType.TYPE_SET:         # Redis promises this for STORE and scripts
        options.unsorted, options.alpha, options.by = False, True, None
    length = source.items.count
    start = min(max(options.offset, 0), length)
    options.count = length - start if options.count < 0 else min(options.count, length - start)
    if options.descending:
        start = length - start - options.count
    options.offset = 0 if options.unsorted else start
    if options.unsorted:
        return read_rows(c, source, start, start + options.count, options)
    return read_rows(c, source, 0, length, options)


cdef int sort_key(Context c, Arguments arguments, bint may_store) except -1:
    cdef Options options = parse_options(c, arguments, may_store)
    cdef Rows rows = select_rows(c, arguments.at(1), options)
    cdef Collection result = None
    cdef Pattern pattern
    cdef Py_ssize_t i, at
    cdef Key found
    if options.destination is None:
        c.reply.array(options.count * len(options.outputs))
    else:
        result = create_collection(c, borrow(options.destination), KeyType.TYPE_LIST)
    for i in range(options.count):
        at = options.offset + (options.count - 1 - i if options.descending else i)
        for pattern in options.outputs:
            found = pattern.look_up(c, skip(rows.text(at), <Py_ssize_t>rows.row(at).number))
            if result is None:
                c.reply.string(found)
            else:
                result.items.append(empty(), empty() if found.at == NULL else found)
    return 0 if result is None else save_result(c, result, EVENT_SORTSTORE)


cdef int sort(Context c, Arguments arguments) except -1:
    return sort_key(c, arguments, True)


cdef int sort_ro(Context c, Arguments arguments) except -1:
    return sort_key(c, arguments, False)


cdef str USAGE = "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA]"

cdef CommandGroup commands = CommandGroup("generic")
commands.add(
    sort, -2, WRITES,
    Spec(SortKeys(1, 1, 1), "RO access", "OW update", flags="denyoom", categories="set sortedset list dangerous"),
    f"SORT {USAGE} [STORE destination].")
commands.add(
    sort_ro, -2, 0, Spec(SortKeys(1, 1, 1), "RO access", flags="", categories="set sortedset list dangerous"),
    f"SORT_RO {USAGE}.")
