# What the commands on keys of any type share. See keys.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.context cimport Context


# Parse the number of a database.
cdef int to_db(Context c, Key text) except -1
# Return what TYPE calls a KeyType.
cdef bytes type_name(uint8_t key_type)
