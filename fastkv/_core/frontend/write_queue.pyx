"""The queue in which the full batches of an ingress wait for the node, whichever API they are from (docs/adr/0182).

The node takes one batch per iteration, which bounds the iteration's work. It takes them even without a leader, so
their deadlines and permissions are left to the write path. While the queue has no room, the ingress refuses the writes
that do not fit its open batch.
"""

cimport cython
from libc.stdint cimport uint16_t

from fastkv._core.frontend.replies cimport Waiters
from fastkv._core.invariant cimport invariant

from collections import deque


@cython.final
cdef class WriteQueue:
    """Batches in the order of their arrival. Only the last one may exceed `limit_bytes`."""

    def __init__(self, Py_ssize_t limit_bytes):
        self.batches, self.limit_bytes = deque(), limit_bytes

    cdef int push(self, batch, Waiters waiters, Py_ssize_t nbytes) except -1:
        invariant(self.has_room(), "a batch was added to a full write queue")
        if waiters.count:       # its clients may have timed out
            self.batches.append((batch, waiters, nbytes))
            self.nbytes += nbytes
        return 0

    cdef object pop(self):
        batch, _, nbytes = self.batches.popleft()
        self.nbytes -= nbytes
        return batch

    cdef int refuse(self, uint16_t status, tuple open_waiters) except -1:
        batches, self.batches, self.nbytes = self.batches, deque(), 0       # a refused client may write again at once
        for _, waiters, _ in batches:
            waiters.fail(status)
        for waiters in open_waiters:
            waiters.fail(status)
        return 0

    def check_invariants(self):
        """Check what is true between any two events."""
        sizes = [nbytes for _, _, nbytes in self.batches]
        invariant(self.nbytes == sum(sizes), "the size of a write queue is not the sum of its batches")
        invariant(0 not in sizes, "a write queue has an empty batch")
        invariant(not sizes or self.nbytes - sizes.pop() < self.limit_bytes, "a write queue has exceeded its budget")
