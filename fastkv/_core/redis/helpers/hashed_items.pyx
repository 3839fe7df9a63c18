"""What the commands of hashes and sets share."""

from libc.stdint cimport uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, HASH_BYTES, hashed, open_collection, with_hash
from fastkv._core.redis.collections.field_order cimport discard_in_order
from fastkv._core.redis.collections.hash_fields cimport delete_field, is_expired
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_all
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.encoding.slices cimport skip


cdef int write_name(Context c, Key key) except -1:
    return c.reply.string(skip(key, HASH_BYTES))


cdef int write_names(Context c, Tree tree) except -1:
    cdef TreeCursor names = visit_all(tree)
    while names.advance():
        write_name(c, names.key())
    return 0


cdef int delete_names(Context c, Arguments arguments, uint8_t key_type, int event) except -1:
    cdef Collection found = open_collection(c, arguments.at(1), key_type)
    cdef Py_ssize_t i, deleted = 0
    if found is not None:
        for i in range(2, arguments.count):
            if not found.meta_len:
                deleted += discard_in_order(found, with_hash(c, arguments.at(i)))
            elif not is_expired(found, name := hashed(arguments[i])):
                deleted += delete_field(found, name)
    if deleted:
        c.notify(found.key, event)
        found.save()
    return c.reply.integer(deleted)
