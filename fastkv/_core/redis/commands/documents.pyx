"""The JSON commands. Their handlers are in `redis/json/`; this module connects those to the engine."""

cimport cython
from libc.stdint cimport INT64_MAX

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.json.text cimport COPIED_BYTES_PER_WORK, Budget, Text
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_JSON_SET

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.json import call, reads, writes
from fastkv._core.redis.json.normalize import normalize
from fastkv._core.redis.declarations.key_specs import ONE_KEY, KeyRange
from fastkv._core.state.changes.key_events import EVENT_NAMES

cdef dict handlers = {}
cdef dict events = {name: event for event, name in EVENT_NAMES.items()}
events[b"json.forget"] = events[b"json.del"]


@cython.final
@cython.internal
cdef class Call:
    """See `json.call.Call`."""

    cdef Context c
    cdef Value value
    cdef readonly Budget budget
    cdef readonly int protocol

    def read(self, bytes key not None):
        self.value = self.c.inspect_typed(borrow(key), KeyType.TYPE_JSON)
        return None if self.value is None else Text(key_bytes(self.value.stored), self.budget)

    def write(self, bytes key not None, bytes data):
        if data is None:
            self.c.delete(borrow(key))
        else:
            store(self.c, borrow(key), self.value, data)
        self.c.notify(borrow(key), events[self.c.command.name])

    def integer(self, bytes text not None):
        return to_integer(borrow(text))


cdef int store(Context c, Key key, Value old, bytes data) except -1:
    if old is None:
        return c.put(key, KeyType.TYPE_JSON, borrow(data), 0)
    return c.update(key, KeyType.TYPE_JSON, borrow(data), old.lease)


cdef int write_reply(Context c, reply) except -1:
    c.workspace.spend(1 + (len(reply) // COPIED_BYTES_PER_WORK if type(reply) is bytes else 0))
    if reply is None or type(reply) is bytes:
        return c.reply.bulk(reply)
    if isinstance(reply, call.Status):
        return c.reply.status(bytes(reply))
    if type(reply) is list:
        return write_array(c, len(reply), reply)
    if type(reply) is call.Items:
        return write_array(c, reply.count, reply.elements)
    return c.reply.integer(reply) if type(reply) is int and reply <= INT64_MAX else c.reply.number(reply)


cdef int write_array(Context c, Py_ssize_t count, elements) except -1:
    c.reply.array(count)
    for each in elements:
        write_reply(c, each)
        count -= 1
    invariant(count == 0, "an array has another length than its header")
    return 0


cdef int run(Context c, Arguments arguments) except -1:
    cdef Call current = Call.__new__(Call)
    current.c, current.budget, current.protocol = c, Budget(c.workspace), c.reply.protocol
    cdef list copies = []
    cdef Py_ssize_t index
    for index in range(1, arguments.count):
        c.workspace.spend(1 + arguments.at(index).nbytes // COPIED_BYTES_PER_WORK)
        copies.append(key_bytes(arguments.at(index)))
    return write_reply(c, handlers[c.command.name](current, copies))


cdef inline bint is_root(Key path, char root) noexcept:
    return path.nbytes == 1 and path.at[0] == root


cdef int get(Context c, Arguments arguments) except -1:
    """Reply with a whole document without Python code."""
    cdef bint is_legacy = arguments.count == 2 or is_root(arguments.at(2), c".")
    if arguments.count > 3 or not (is_legacy or is_root(arguments.at(2), c"$")):
        return run(c, arguments)
    cdef Value value = c.inspect_typed(arguments.at(1), KeyType.TYPE_JSON)
    if value is None:
        return c.reply.null()
    return c.reply.string(value.stored) if is_legacy else c.reply.bulk(b"[%b]" % key_bytes(value.stored))


cdef int set_value(Context c, Arguments arguments) except -1:
    """Replace a whole document likewise."""
    if arguments.count > 4 or not (is_root(arguments.at(2), c"$") or is_root(arguments.at(2), c".")):
        return run(c, arguments)
    cdef bytes data = normalize(arguments[3], Budget(c.workspace))
    store(c, arguments.at(1), c.inspect_typed(arguments.at(1), KeyType.TYPE_JSON), data)
    c.notify(arguments.at(1), EVENT_JSON_SET)
    return c.reply.ok()


cdef CommandGroup commands = CommandGroup("json")


cdef int add(handler, int arity, spec, str usage) except -1:
    cdef bytes name = usage.split()[0].lower().encode()
    cdef int traits = WRITES if handler.__module__ == writes.__name__ else 0
    handlers[name] = handler
    if name == b"json.get":
        return commands.add(get, arity, traits, spec, usage)
    if name == b"json.set":
        return commands.add(set_value, arity, traits, spec, usage)
    return commands.add(run, arity, traits, spec, usage)


cdef object reading = Spec(ONE_KEY, "RO access", flags="")
cdef object changing = Spec(ONE_KEY, "RW access update", flags="")
cdef object growing = Spec(ONE_KEY, "RW access update", flags="denyoom")

add(reads.get, -2, reading, "JSON.GET key [INDENT text] [NEWLINE text] [SPACE text] [path …]: return values as JSON.")
add(reads.mget, -3, Spec(KeyRange(1, -2, 1), "RO access", flags=""), "JSON.MGET key [key …] path.")
add(reads.type_of, -2, reading, "JSON.TYPE key [path].")
add(reads.strlen, -2, reading, "JSON.STRLEN key [path].")
add(reads.arrlen, -2, reading, "JSON.ARRLEN key [path].")
add(reads.arrindex, -4, reading, "JSON.ARRINDEX key path value [start [stop]].")
add(reads.objkeys, -2, reading, "JSON.OBJKEYS key [path].")
add(reads.objlen, -2, reading, "JSON.OBJLEN key [path].")
add(reads.resp, -2, reading, "JSON.RESP key [path]: return values as nested replies.")
add(reads.debug, -2, Spec(KeyRange(2, 2, 1), "RO", flags=""), "JSON.DEBUG MEMORY key [path]: return a value's size.")
add(writes.set_value, -4, growing, "JSON.SET key path value [NX|XX].")
add(writes.mset, -4, Spec(KeyRange(1, -1, 3), "RW access update", flags="denyoom"), "JSON.MSET key path value ….")
add(writes.merge, -4, growing, "JSON.MERGE key path value: apply a merge patch.")
add(writes.delete, -2, changing, "JSON.DEL key [path].")
add(writes.delete, -2, changing, "JSON.FORGET key [path]: the same as JSON.DEL.")
add(writes.clear, -2, changing, "JSON.CLEAR key [path]: empty arrays and objects, and set numbers to 0.")
add(writes.toggle, 3, growing, "JSON.TOGGLE key path.")
add(writes.numincrby, 4, changing, "JSON.NUMINCRBY key path number.")
add(writes.nummultby, 4, changing, "JSON.NUMMULTBY key path number.")
add(writes.strappend, -3, growing, "JSON.STRAPPEND key [path] value.")
add(writes.arrappend, -4, growing, "JSON.ARRAPPEND key path value [value …].")
add(writes.arrinsert, -5, growing, "JSON.ARRINSERT key path index value [value …].")
add(writes.arrpop, -2, changing, "JSON.ARRPOP key [path [index]].")
add(writes.arrtrim, 5, changing, "JSON.ARRTRIM key path start stop.")
