# The hash slot of a command, before it runs. See declared_slot.pyx.

from fastkv._core.redis.encoding.argument_list cimport Arguments


cpdef int declared_slot(keys, Arguments arguments) except? -1
