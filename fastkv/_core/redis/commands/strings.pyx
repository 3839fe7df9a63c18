"""String commands: GET, SET and their variants."""

from fastkv._core.codes cimport KeyType
from fastkv._core.redis.command_table cimport register
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.events cimport EVENT_SET
from fastkv._core.redis.workspace cimport Value

from fastkv._core.redis.command_table import ONE_KEY


cdef int get(Context c, list arguments) except -1:
    cdef Value value = c.get_typed(arguments[1], KeyType.TYPE_STRING)
    return c.reply.bulk(None if value is None else value.data)


cdef int store(Context c, list arguments) except -1:
    c.put(arguments[1], KeyType.TYPE_STRING, arguments[2], 0)
    c.notify(arguments[1], EVENT_SET)
    return c.reply.ok()


register(get, 2, 0, ONE_KEY, "GET key.")
register(store, 3, WRITES | WRITE_ONLY, ONE_KEY, "SET key value.")
