# The `struct` and `bit` libraries, and numbers in binary form. See binary.pyx.

from libc.stdint cimport uint64_t

from fastkv._core.redis.lua.capi cimport State
from fastkv._core.redis.lua.limits cimport Vm


cdef void open_struct(State L) noexcept nogil
cdef void open_bit(State L) noexcept nogil

# Append or read an integer of `size` bytes. Beyond eight, the high bytes are zero or ignored.
cdef void put_integer(State L, Vm* vm, uint64_t value, size_t size, bint big_endian) noexcept nogil
cdef uint64_t read_unsigned(const char* at, size_t size, bint big_endian) noexcept nogil
cdef double read_signed(const char* at, size_t size, bint big_endian) noexcept nogil
# The same for a floating-point number of 4 or 8 bytes.
cdef void put_float(State L, Vm* vm, double value, size_t size, bint big_endian) noexcept nogil
cdef double read_float(const char* at, size_t size, bint big_endian) noexcept nogil
