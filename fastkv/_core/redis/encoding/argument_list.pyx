"""A command's arguments, which stay where they have arrived: in a batch, a receive buffer, or Lua's memory."""

cimport cython

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport key_bytes
from fastkv._core.redis.encoding.slices cimport borrow


@cython.final
@cython.no_gc
cdef class Arguments:
    """A reusable list of arguments."""

    def __init__(self, arguments=()):
        self.slices = WriteBuffer()
        for argument in arguments:
            self.add_owned(argument)

    def __len__(self):
        return self.count

    def __getitem__(self, index):
        if type(index) is slice:
            return [key_bytes(self.at(i)) for i in range(self.count)[index]]
        if not 0 <= <Py_ssize_t>index < self.count:
            raise IndexError(f"a command with {self.count} arguments has none at position {index}")
        return key_bytes(self.at(index))

    cdef int add_owned(self, bytes argument) except -1:
        if self.owned is None:
            self.owned = []
        self.owned.append(argument)
        return self.add(borrow(argument))
