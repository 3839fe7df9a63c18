# The Redis commands that a user may not run. See command_rules.pyx.

cimport cython
from libc.stdint cimport uint8_t

from fastkv._core.frontend.request_metrics cimport OPCODES


@cython.final
cdef class CommandRules:
    cdef readonly frozenset denied      # full names, such as b"config|set"
    cdef uint8_t[OPCODES] is_checked    # by `Command.metric`: whether the command or a subcommand is denied
    cdef int denied_equivalents

    cpdef bytes find_denied(self, bytes name, bytes subcommand=*)
    cpdef bytes find_denied_equivalent(self, int equivalents)
