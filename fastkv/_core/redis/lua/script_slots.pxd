# The hash slots that a running script may use. See script_slots.pyx.

cimport cython

from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Command, Context


@cython.final
cdef class ScriptSlots:
    cdef int first                  # the slot of its request, or else of its first key; NO_SLOT until then
    cdef bint may_cross             # it may use the shard's other slots too
    cdef bint has_crossed
    cdef bint is_nested             # it is part of a transaction

    # Make the slot of a command that the script calls the current one, or raise Abort.
    cdef int enter(self, Context c, Command command, Arguments arguments) except -1
