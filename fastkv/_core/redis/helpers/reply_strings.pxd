# Finds the bulk strings and doubles in the engine's own replies. See reply_strings.pyx.

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.workspace cimport Pages


# All of these count their work towards the request's duration, and so may pause.
cdef list read_strings(Pages pages, Key resp)
cdef Py_ssize_t count_strings(Pages pages, Key resp) except -1
# Return what follows the first `count` of them.
cdef Key skip_strings(Pages pages, Key resp, Py_ssize_t count) except *
