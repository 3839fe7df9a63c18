# The entries of the store's `extended` tree. Header only; `storage/lmdb/extended.py` describes the format.

from libc.stdint cimport uint8_t


cdef enum:
    CHUNK_BYTES = 480               # the bytes of an internal key that one entry holds
    ROOT_BYTES = 1                  # the root's ID is a zero byte
    NODE_BYTES = 16                 # the ID of any other node
    LINK_BYTES = CHUNK_BYTES + 1    # a link's key after the ID: a full chunk and a zero byte
    ENTRY_KEY_BYTES = NODE_BYTES + LINK_BYTES


cdef inline Py_ssize_t node_id_bytes(const uint8_t* entry_key) noexcept nogil:
    return NODE_BYTES if entry_key[0] else ROOT_BYTES
