"""OBJECT and MEMORY USAGE. fastkv has none of Redis' encodings, so they describe what Redis would probably use."""

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.codes cimport KeyType, RECORD_HEADER_BYTES
from fastkv._core.decimal cimport read_strict_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.record cimport is_collection
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport HASH_BYTES, SCORE_BYTES, open_collection
from fastkv._core.redis.collections.member_index cimport has_index
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, NEVER_TOUCHES
from fastkv._core.redis.helpers.arguments cimport to_integer, wrong_arity
from fastkv._core.redis.encoding.slices cimport borrow, is_option
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.capacity.recency cimport Recency
from fastkv._core.state.field_timers cimport first_field_deadline

from fastkv._core.redis.declarations.command_spec import HELP_FLAGS, Spec, Subcommands
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import SECOND_ARGUMENT

# The default thresholds of Redis' compact encodings.
cdef enum:
    EMBEDDED_BYTES = 44
    LISTPACK_ELEMENT_BYTES = 64
    LISTPACK_MEMBERS = 128
    LISTPACK_FIELDS = 512
    LISTPACK_LIST_BYTES = 8192
    LISTPACK_CELL_BYTES = 2         # the least that a string takes besides its own bytes
    INTSET_MEMBERS = 512
    DEFAULT_SAMPLES = 5

ARITIES = {
    b"object|encoding": 3, b"object|freq": 3, b"object|idletime": 3, b"object|refcount": 3, b"object|help": 2,
    b"memory|usage": -3, b"memory|help": 2,
}
cdef dict HELP = {
    b"object": (
        b"OBJECT ENCODING key: the encoding that Redis would use for this value.",
        b"OBJECT IDLETIME key: the seconds since its last use, or 0 unless its database has an LRU policy.",
        b"OBJECT REFCOUNT key: always 1.",
    ),
    b"memory": (b"MEMORY USAGE key [SAMPLES count]: an estimate of the bytes that a key and its value take.",),
}


cdef int other_subcommand(Context c, Arguments arguments) except -1:
    """Reply to HELP, and reject anything else."""
    cdef bytes line, name = arguments[0].lower()
    if not is_option(arguments.at(1), "help"):
        raise ReplyError(b"ERR unknown subcommand '%b'. Try %b HELP." % (arguments[1][:128], name.upper()))
    if arguments.count != 2:
        raise wrong_arity(name + b"|help")
    c.reply.array(len(HELP[name]))
    for line in HELP[name]:
        c.reply.status(line)
    return 0


cdef bint is_integer(bytes text) noexcept:
    cdef int64_t number = 0
    return read_strict_decimal(text, len(text), &number)


cdef bint fits_listpack(Tree items, Py_ssize_t max_count, Py_ssize_t prefix_bytes) except -1:
    cdef Py_ssize_t i
    if items.count > max_count:
        return False
    for i in range(items.count):
        if max(len(items.key_at(i)) - prefix_bytes, len(items.value_at(i))) > LISTPACK_ELEMENT_BYTES:
            return False
    return True


cdef bint is_short_list(Tree items) except -1:
    cdef Py_ssize_t i = 0, nbytes = items.count * LISTPACK_CELL_BYTES
    while i < items.count and nbytes <= LISTPACK_LIST_BYTES:
        nbytes += len(items.value_at(i))
        i += 1
    return nbytes <= LISTPACK_LIST_BYTES


cdef bint fits_intset(Tree items) except -1:
    cdef Py_ssize_t i
    if items.count > INTSET_MEMBERS:
        return False
    for i in range(items.count):
        if not is_integer(items.key_at(i)[HASH_BYTES:]):
            return False
    return True


cdef bytes encoding_of(Context c, Key key, Value value):
    cdef bint has_field_ttls = first_field_deadline(value.key_type, value.stored) != 0
    if not is_collection(value.key_type):
        if value.key_type or value.stored.nbytes > EMBEDDED_BYTES:
            return b"raw"
        return b"int" if is_integer(key_bytes(value.stored)) else b"embstr"
    cdef Tree items = open_collection(c, key, value.key_type).items
    if has_field_ttls:
        return b"listpackex"        # whatever its size, so that a client can find such hashes
    if value.key_type == KeyType.TYPE_HASH:
        return b"listpack" if fits_listpack(items, LISTPACK_FIELDS, HASH_BYTES) else b"hashtable"
    if value.key_type == KeyType.TYPE_SORTED_SET:
        return b"listpack" if fits_listpack(items, LISTPACK_MEMBERS, SCORE_BYTES) else b"skiplist"
    if value.key_type == KeyType.TYPE_SET:
        if fits_intset(items):
            return b"intset"
        return b"listpack" if fits_listpack(items, LISTPACK_MEMBERS, HASH_BYTES) else b"hashtable"
    if value.key_type == KeyType.TYPE_LIST:
        return b"listpack" if is_short_list(items) else b"quicklist"
    return b"stream"


cdef int64_t idle_seconds(Context c, Key key, Value value) except -1:
    """Return a lower bound: a read is known only to precede the next revision."""
    cdef Recency recency = c.workspace.table.recency
    key = c.authorize(key, c.access)
    if not recency.is_tracked[c.db] or c.shared.seconds_since is None or c.workspace.changes.find(key) != NULL:
        return 0
    cdef uint64_t read_at = recency.last_read(key.at, key.nbytes, c.workspace.table.revision)
    return c.shared.seconds_since(max(value.revision, read_at + 1))


cdef int describe(Context c, Arguments arguments) except -1:
    cdef bytes subcommand = arguments[1].lower()
    if subcommand not in (b"encoding", b"refcount", b"idletime", b"freq"):
        return other_subcommand(c, arguments)
    if arguments.count != 3:
        raise wrong_arity(b"object|" + subcommand)
    cdef Value value = c.locate(arguments.at(2))
    if value is None:
        return c.reply.null()
    if subcommand == b"encoding":
        return c.reply.bulk(encoding_of(c, arguments.at(2), value))
    if subcommand == b"freq":
        raise ReplyError(b"ERR An LFU maxmemory policy is not selected, access frequency not tracked.")
    return c.reply.integer(1 if subcommand == b"refcount" else idle_seconds(c, arguments.at(2), value))


cdef int64_t estimate_bytes(Tree items, int64_t samples) except -1:
    """Estimate the size of the items from evenly spaced samples, or from all if `samples` is 0."""
    cdef int64_t i, nbytes = 0
    cdef Node path
    samples = min(samples or items.count, items.count)
    for i in range(samples):
        path = items.seek_at(i * items.count // samples)
        nbytes += items.key(path).nbytes + items.value_length(path)
    return <int64_t>(<double>nbytes / samples * items.count) if samples else 0


cdef int memory(Context c, Arguments arguments) except -1:
    cdef int64_t nbytes, samples = DEFAULT_SAMPLES
    cdef Py_ssize_t i
    if not is_option(arguments.at(1), "usage"):
        return other_subcommand(c, arguments)
    if arguments.count < 3:
        raise wrong_arity(b"memory|usage")
    for i in range(3, arguments.count, 2):
        has_samples = is_option(arguments.at(i), "samples") and i + 1 < arguments.count
        samples = to_integer(arguments.at(i + 1)) if has_samples else -1
        if samples < 0:
            raise ReplyError(SYNTAX)
    cdef bytes key = arguments[2]
    cdef Value value = c.locate(borrow(key))
    if value is None:
        return c.reply.null()
    nbytes = value.stored.nbytes
    if is_collection(value.key_type):
        nbytes = estimate_bytes(open_collection(c, borrow(key), value.key_type).items, samples)
    if value.key_type == KeyType.TYPE_SORTED_SET and has_index(open_collection(c, borrow(key), value.key_type)):
        nbytes *= 2                 # each member is in two trees
    return c.reply.integer(RECORD_HEADER_BYTES + len(key) + nbytes)


cdef CommandGroup commands = CommandGroup("generic")
commands.add(
    describe, -2, NEVER_TOUCHES,
    Subcommands(
        encoding=Spec(SECOND_ARGUMENT, "RO", flags="", tips="nondeterministic_output"),
        freq=Spec(SECOND_ARGUMENT, "RO", flags="", tips="nondeterministic_output"),
        idletime=Spec(SECOND_ARGUMENT, "RO", flags="", tips="nondeterministic_output"),
        refcount=Spec(SECOND_ARGUMENT, "RO", flags="", tips="nondeterministic_output"),
        help=Spec(flags=HELP_FLAGS),
    ),
    "OBJECT ENCODING|REFCOUNT|IDLETIME key.")
commands.add(
    memory, -2, NEVER_TOUCHES,
    Subcommands(
        usage=Spec(SECOND_ARGUMENT, "RO", flags="", categories=""),
        help=Spec(flags=HELP_FLAGS, categories=""),
    ),
    "MEMORY USAGE key [SAMPLES count]: estimate the size of a key in bytes.")
