# The `cjson` library. See cjson.pyx.

from fastkv._core.redis.lua.capi cimport State
from fastkv._core.redis.lua.limits cimport Vm


cdef void open_cjson(State L) noexcept nogil
# Restore the default settings.
cdef void reset_cjson(Vm* vm) noexcept nogil
