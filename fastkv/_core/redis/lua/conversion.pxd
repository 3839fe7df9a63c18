# Converts between RESP and Lua values. See conversion.pyx.

from fastkv._core.redis.lua.capi cimport State
from fastkv._core.redis.lua.limits cimport Vm


cdef struct Protocols:
    int client                      # the RESP version of the reply
    int script                      # from `redis.setresp`


# Push the value of a reply. Raise a Lua error unless these bytes are exactly one reply.
cdef void push_reply(State L, Vm* vm, const char* reply, size_t nbytes) noexcept nogil
# Push the table for an error. A text without a space gets the code ERR.
cdef void push_error(State L, const char* text, size_t nbytes) noexcept nogil
# Replace the value on top of the stack by a table that has it in a field.
cdef void wrap_in_table(State L, const char* field) noexcept nogil
# Push a field of the table on top of the stack if it has this type, ignoring metatables.
cdef bint push_field(State L, const char* name, int kind) noexcept nogil
# Pop a value, and append it to the text as a reply.
cdef void put_reply(State L, Vm* vm, Protocols protocols, int depth) noexcept nogil
