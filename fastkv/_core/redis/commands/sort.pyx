"""SORT and SORT_RO. Strings are compared as bytes, not by locale, so that every node gives the same answer."""

cimport cython
from libc cimport errno
from libc.math cimport isnan
from libc.stdint cimport int64_t
from libc.stdlib cimport strtod

from fastkv._core.codes cimport KeyType, MAX_KEY_BYTES
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, SCORE_BYTES, create_collection, hashed, open_collection,
)
from fastkv._core.redis.collections.hash_fields cimport live_value
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.sorted_sets cimport BATCH_ENTRIES, save_result
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.helpers.sorting cimport count_row, sort_rows
from fastkv._core.redis.encoding.slices cimport borrow, is_option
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

    cdef bytes look_up(self, Context c, bytes element):
        """Return the value that the pattern names for an element, or None."""
        cdef bytes key
        cdef Value value
        c.workspace.spend(2)
        if self.is_element:
            return element
        if not self.has_star or len(self.prefix) + len(element) + len(self.suffix) > MAX_KEY_BYTES:
            return None
        key = self.prefix + element + self.suffix
        value = c.get(borrow(key))
        if value is None or value.key_type != (KeyType.TYPE_STRING if self.field is None else KeyType.TYPE_HASH):
            return None
        if self.field is None:
            return value.data
        return live_value(open_collection(c, borrow(key), KeyType.TYPE_HASH), self.field)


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


cdef list read_elements(Context c, Collection source, Py_ssize_t start, Py_ssize_t stop, Py_ssize_t* total_bytes):
    cdef Py_ssize_t prefix_bytes = HASH_BYTES if source.key_type == KeyType.TYPE_SET else SCORE_BYTES, end
    cdef bint is_list = source.key_type == KeyType.TYPE_LIST
    cdef list elements = []
    cdef bytes item
    while start < stop:
        c.workspace.spend(BATCH_ENTRIES)
        end = min(start + BATCH_ENTRIES, stop)
        for item in source.items.values(start, end) if is_list else source.items.keys(start, end):
            count_row(c.workspace, total_bytes, len(item))
            elements.append(item if is_list else item[prefix_bytes:])
        start = end
    return elements


cdef double to_weight(bytes text) except? -1:
    """Parse a number to sort by. A missing or empty one is 0."""
    cdef char* end = NULL
    cdef double weight
    if text is None:
        return 0
    errno.errno = 0
    weight = strtod(text, &end)
    if end[0] or errno.errno == errno.ERANGE or isnan(weight):
        raise ReplyError(b"ERR One or more scores can't be converted into double")
    return weight


cdef list sort_elements(Context c, Collection source, Options options):
    """Return all elements in ascending order.

    Equal numbers are ordered by element. Equal strings keep their order, also after DESC has reversed the result.
    """
    cdef Py_ssize_t total_bytes = 0, i
    cdef list rows = read_elements(c, source, 0, source.items.count, &total_bytes)
    cdef bytes element, weight
    if options.alpha and options.by is None:
        return sort_rows(c.workspace, rows)
    for i in range(len(rows)):
        element = rows[i]
        weight = element if options.by is None else options.by.look_up(c, element)
        c.workspace.spend(2 + len(weight or b"") // BYTES_PER_WORK)
        if options.alpha:
            weight = b"" if weight is None else b"+" + weight           # a missing value precedes an empty one
            count_row(c.workspace, &total_bytes, len(weight))
            rows[i] = weight, -i if options.descending else i, element
        else:
            rows[i] = to_weight(weight), 0, element
    return [(<tuple>row)[2] for row in sort_rows(c.workspace, rows)]


cdef list select_elements(Context c, Key key, Options options):
    """Return the elements within LIMIT, in their final order."""
    cdef Value value = c.inspect(key)
    cdef Collection source
    cdef Py_ssize_t length, start, count, total_bytes = 0
    cdef list elements
    if value is None:
        return []
    if value.key_type not in (KeyType.TYPE_LIST, KeyType.TYPE_SET, KeyType.TYPE_SORTED_SET):
        raise ReplyError(WRONG_TYPE)
    source = open_collection(c, key, value.key_type)
    if options.unsorted and value.key_type == KeyType.TYPE_SET:         # Redis promises this for STORE and scripts
        options.unsorted, options.alpha, options.by = False, True, None
    length = source.items.count
    start = min(max(options.offset, 0), length)
    count = length - start if options.count < 0 else min(options.count, length - start)
    if options.descending:
        start = length - start - count
    if options.unsorted:
        elements = read_elements(c, source, start, start + count, &total_bytes)
    else:
        elements = sort_elements(c, source, options)[start:start + count]
    if options.descending:
        elements.reverse()
    return elements


cdef int sort_key(Context c, Arguments arguments, bint may_store) except -1:
    cdef Options options = parse_options(c, arguments, may_store)
    cdef list elements = select_elements(c, arguments.at(1), options)
    cdef Collection result
    cdef Pattern pattern
    if options.destination is None:
        c.reply.array(len(elements) * len(options.outputs))
        for element in elements:
            for pattern in options.outputs:
                c.reply.bulk(pattern.look_up(c, element))
        return 0
    result = create_collection(c, borrow(options.destination), KeyType.TYPE_LIST)
    for element in elements:
        for pattern in options.outputs:
            result.items.insert_at(result.items.count, b"", pattern.look_up(c, element) or b"")
    return save_result(c, result, EVENT_SORTSTORE)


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
