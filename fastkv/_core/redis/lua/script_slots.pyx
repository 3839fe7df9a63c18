"""The hash slots that a running script may use, by the rules of Redis Cluster (docs/adr/0113).

A script runs within one version of the shard record, so all slots that the shard serves are safe. Unlike in Redis, a
refusal rolls the script back: a split can make any script fail that uses two slots, and must not leave half of it.
"""

cimport cython

from fastkv._core.codes cimport Status
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.context cimport Command, Context
from fastkv._core.redis.declarations.declared_slot cimport declared_slot
from fastkv._core.state.shards.slots cimport MANY_SLOTS, NO_SLOT

from fastkv._core.redis.errors import Abort


cdef object refusal(bytes reason):
    return Abort(b"CROSSSLOT %b; nothing was changed" % reason, Status.CROSS_SLOT)


@cython.final
cdef class ScriptSlots:
    """The state of one script, from its start."""

    def __init__(self, Context c not None, bint may_cross):
        self.first = c.slot
        self.may_cross = may_cross
        self.is_nested = c.is_nested

    cdef int enter(self, Context c, Command command, Arguments arguments) except -1:
        cdef int slot = declared_slot(command.keys, arguments)
        if slot == NO_SLOT:
            return 0
        if slot == MANY_SLOTS:
            raise refusal(
                b"Command '%b' in script attempted to access keys that don't hash to the same slot" % command.name)
        # If nothing else ties the request to this shard, the command itself fails with MOVED.
        cdef bint may_redirect = self.first == NO_SLOT and not self.is_nested
        if not may_redirect and not c.workspace.table.slots.has(slot):
            raise refusal(b"Script attempted to access a non local key in a cluster node")
        if self.first == NO_SLOT:
            self.first = slot
        if slot != self.first and not self.may_cross:
            raise refusal(b"Script attempted to access keys that do not hash to the same slot")
        self.has_crossed |= slot != self.first
        c.slot = slot
        return 0
