# A list, hash, set, sorted set or stream, opened by one command. See collection.pyx.
#
# | Type | Tree 0: key → value | Further trees |
# |---|---|---|
# | list | empty → element | |
# | hash | `hashed(field)` → value | see `hash_fields.pyx` |
# | set | `hashed(member)` → empty | |
# | sorted set | `encode_score(score)` + member → empty | 1: `hashed(member)` → the score; see `member_index.pyx` |
# | stream | ID → fields | see `commands/stream_state.pyx` |

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.collections.tree_node cimport PageStore
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.staging.workspace cimport Value


cdef enum:
    MAX_LIKELY_PAGES = 8
    MAX_TREES = 4
    HASH_BYTES = 6                  # so that a cursor is exact as a double
    SCORE_BYTES = 8
    MAX_META_BYTES = 48


@cython.final
cdef class Collection:
    cdef Key key                    # borrowed from the caller that has opened it
    cdef uint8_t key_type
    cdef Tree items                 # tree 0
    cdef uint8_t[MAX_META_BYTES] meta   # the type's own state, which is stored in the head
    cdef Py_ssize_t meta_len        # initially 0
    cdef uint64_t lease             # the key's lease field, which `save` keeps
    cdef Context context
    cdef PageStore store
    cdef Tree second                # the other trees; None until they are used
    cdef Tree third
    cdef Tree fourth
    cdef int tree_count             # the trees up to the highest that was used
    cdef bint is_stored             # its key holds it

    cdef Tree tree(self, int number)
    # Write the head. A command that has changed the collection must call this, and may not have opened it twice.
    # If tree 0 is empty and the type is not a stream, delete the key instead, with EVENT_DEL if it existed. So call
    # `Context.notify` for the command's own event first.
    cdef int save(self) except -1


# Return the collection at a key, or None. Raises WRONGTYPE if the key holds something else.
cdef Collection open_collection(Context c, Key key, uint8_t key_type)
# Like `open_collection`, but return a new, empty collection instead of None.
cdef Collection open_or_create(Context c, Key key, uint8_t key_type)
# Return a new, empty collection without an expiry. Saving it replaces whatever the key holds.
cdef Collection create_collection(Context c, Key key, uint8_t key_type)
# Return a copy of a collection, with its own pages and the same expiry, for a key of the selected database.
cdef Collection copy_collection(Context c, Collection source, Key key)

# Return the value of a hashed name in a tree of a collection that has just been read, which may be None. It is valid
# until the workspace is used again, and has no address if it is missing. This is faster than opening the tree.
cdef Key read_hashed(Context c, Key key, Value value, uint8_t number, Key name) except *
# Return the root node of such a collection, which is valid as long. It has no address if there are several trees.
cdef Key read_sole_root(Context c, Value value) except *

# Guess the first pages that a command with this second argument reads. Store the hashes of their keys, at most
# MAX_LIKELY_PAGES, and return their number.
cdef int likely_pages(uint8_t key_type, Key head, Key argument, uint32_t* hashes) noexcept
# Return a name prefixed with HASH_BYTES of its hash. `key[HASH_BYTES:]` is the name again.
cpdef bytes hashed(bytes name)
# The same, as a result of `Context.join`.
cdef Key with_hash(Context c, Key name) except *
# Return about `count` flat items from `cursor`, without their hashes, and advance that. It is 0 at both ends.
cdef list scan_hashed(Tree tree, uint64_t* cursor, Py_ssize_t count, bint long_values)
# Encode a score in SCORE_BYTES that sort as the numbers do. Negative zero becomes zero.
cpdef bytes encode_score(double score)
cdef Key store_score(uint8_t* out, double score) noexcept
cdef double decode_score(const uint8_t* encoded) noexcept
