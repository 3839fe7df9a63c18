# The globals of scripts. See sandbox.pyx.

from fastkv._core.redis.lua.capi cimport State


# Indexes in the registry.
cdef enum:
    GLOBAL_VALUES = 1               # the table that has the globals; scripts cannot reach it
    PROXIES = 2                     # the set of all read-only proxies
    ERROR_HANDLER = 3


# Open Lua's own libraries, and replace or remove their unsafe functions.
cdef void open_standard_libraries(State L) noexcept nogil
# Make the globals and the libraries among them read-only.
cdef void protect_globals(State L) noexcept nogil
