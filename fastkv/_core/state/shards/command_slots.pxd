# The check of hash slots for the binary protocol and HTTP. See command_slots.pyx.

from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result


# Return whether a shard may execute a valid command. If not, set the result.
cdef bint is_served(Keyspace keys, const Operation* operation, const Command* command, Result* result) except -1
