# Redis glob patterns. See glob.pyx.

from fastkv._core.redis.staging.workspace cimport Pages


# Return whether the text matches the pattern, and count the work towards the request's duration.
cdef bint matches(Pages pages, bytes pattern, bytes text) except -1
