# The `cmsgpack` library. See cmsgpack.pyx.

from fastkv._core.redis.lua.capi cimport State


cdef void open_cmsgpack(State L) noexcept nogil
