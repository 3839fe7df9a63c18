# Redis glob patterns. See glob.pyx.

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.workspace cimport Pages


# Return whether the text matches the pattern, and count the work towards the request's duration. The text must
# not be borrowed from the workspace.
cdef bint matches(Pages pages, bytes pattern, Key text) except -1
