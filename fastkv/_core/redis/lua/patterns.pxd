# Lua's pattern matching. See patterns.pyx.

from fastkv._core.redis.lua.capi cimport State


# Add the functions to the table on top of the stack.
cdef void define_patterns(State L) noexcept nogil
