# The search for the cold records of requests that wait. See read_ahead.pyx.

cimport cython

from fastkv._core.cursor cimport Cursor
from fastkv._core.redis.context cimport Command
from fastkv._core.redis.engine cimport Engine, Position


cdef enum:
    MAX_COMMANDS = 1024             # that one call examines


@cython.final
cdef class ReadAhead:
    cdef Engine source
    cdef Engine engine              # for dry runs
    cdef int commands_left
    cdef int dry_runs_left          # before one of them must find a cold record

    # Add the cold records of the requests from these positions on to `fetch_queue`. The first has raised WouldBlock.
    cdef int queue_reads(self, const Position* positions, Py_ssize_t count) except -1
    cdef int visit_requests(self, Position position) except -1
    cdef int visit_command(self, Cursor* cursor) except -1
    cdef bint needs_dry_run(self, Command command) except -1
    cdef int dry_run(self, Command command) except -1
