"""A call on a stack of its own, which can pause at any depth so that the event loop runs (docs/adr/0074).

Fibers take turns with the loop on its thread, so they need no locks, and the simulator runs them deterministically.
While a fiber runs, the frames of its caller may be moved off the stack. It must therefore get no pointer to a local
variable, and must not call the event loop, whose queues start in such variables.
"""

cimport cython
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec

import threading

from greenlet import getcurrent, greenlet

cdef enum:
    SORTED_RUN_ROWS = 256


class Cancelled(BaseException):
    """Unwinds a cancelled fiber from where it has paused."""


class Workers(threading.local):
    """The idle greenlets of a thread. Reusing one is ten times as fast as starting one."""

    def __init__(self):
        self.idle = []


cdef object workers = Workers()


def serve():
    """Run the calls of one fiber after another. An idle worker refers to none, so that they can be collected."""
    caller = getcurrent().parent
    while True:
        caller = (<Fiber>caller.switch()).call()


@cython.final
cdef class Fiber:
    """The call `function(*arguments)`, which `Keyspace.run` starts and resumes. `result` is its return value."""

    def __init__(self, function, *arguments):
        self.function, self.arguments = function, arguments

    cdef bint resume(self) except -1:
        cdef list idle = workers.idle
        if self.worker is None and idle:
            self.worker = idle.pop()
        elif self.worker is None:
            self.worker = greenlet(serve)
            self.worker.switch()
        self.caller = getcurrent()
        self.worker.switch(self)
        if self.function is not None:
            return False
        idle.append(self.worker)
        error, self.worker, self.error = self.error, None, None
        if error is not None:
            raise error
        return True

    cdef object call(self):
        try:
            self.result = self.function(*self.arguments)
        except BaseException as error:      # `resume` raises it
            self.error = error
        self.function = self.arguments = None
        return self.caller

    cdef int pause(self) except -1:
        cdef double before_s = cpu_time(None)
        if not self.is_cancelled:
            self.caller.switch()
        self.paused_cpu_s += cpu_time(None) - before_s
        if self.is_cancelled:
            raise Cancelled()
        return 0

    def cancel(self):
        """End a paused call by raising Cancelled in it."""
        self.is_cancelled = True
        if self.worker is not None:
            try:
                self.resume()
            except Cancelled:
                return


cdef double cpu_time(Fiber fiber) noexcept:
    cdef timespec now
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now)
    return now.tv_sec + now.tv_nsec / 1e9 - (0 if fiber is None else fiber.paused_cpu_s)


cdef list sort_in_steps(list rows, spend):
    """`list.sort` cannot pause, so give it only a short run, or two sorted runs to merge."""
    cdef Py_ssize_t half = len(rows) // 2
    if len(rows) > SORTED_RUN_ROWS:
        rows = sort_in_steps(rows[:half], spend) + sort_in_steps(rows[half:], spend)
    spend(len(rows))
    rows.sort()
    return rows
