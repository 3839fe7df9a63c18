# A call that can pause. See fiber.pyx.

cimport cython


@cython.final
cdef class Fiber:
    cdef object function
    cdef tuple arguments
    cdef object worker              # the greenlet with its stack; None before the start and after the end
    cdef object caller              # the greenlet that has resumed it
    cdef object error
    cdef bint is_cancelled
    cdef readonly object result
    cdef double paused_cpu_s        # the CPU time that its thread has spent on other work since the start
    cdef int waits                  # how often it has waited for the disk

    # Run until the call ends or pauses. Return whether it has ended, or raise its exception.
    cdef bint resume(self) except -1
    # Return from `resume`, and continue with the next. Only the call itself may use this.
    cdef int pause(self) except -1
    cdef object call(self)


# Return the CPU time of this thread, without what it spent while `fiber` was paused. `fiber` may be None.
cdef double cpu_time(Fiber fiber) noexcept
# Return the rows in ascending order, calling `spend(rows)` between steps. The given list may be reordered.
cdef list sort_in_steps(list rows, spend)
