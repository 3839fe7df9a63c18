# A shortcut for GET and SET without options. See plain_strings.pyx.

from fastkv._core.cursor cimport Cursor
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.growth cimport GrowthLimiter
from fastkv._core.redis.workspace cimport Workspace


# Execute the command at the cursor and advance past it, or return False and do nothing. May raise WouldBlock.
cdef bint run_plain(Context c, GrowthLimiter limiter, Cursor* cursor) except -1
# Add the writes of `run_plain` to the workspace's changes. Call this before any other request.
cdef int index_plain_writes(Workspace workspace) except -1
