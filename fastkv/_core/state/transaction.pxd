# A transaction, carried out: all of it at one revision, or nothing. See transaction.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result


# What one entry has changed so far. Each node applies it in one piece, so there are bounds: MAX_KEYS_PER_ENTRY and
# MAX_BYTES_PER_ENTRY.
cdef struct TxnUsage:
    Py_ssize_t keys                 # that ranges have deleted
    Py_ssize_t nbytes               # of their records
    bint changed                    # whether anything is different


# Carries out a transaction whose bytes `steps` has checked. Answers whether anything has changed. `out` gets the
# answer, to which `result` then points.
cdef int apply_txn(Keyspace keys, const uint8_t* at, size_t nbytes, WriteBuffer out, Result* result) except -1
# Deletes the keys of [start, end). Answers a Status: OK, or TOO_MANY_KEYS, and then it has changed nothing.
cdef int delete_range(
    Keyspace keys, const uint8_t* start, Py_ssize_t start_len, const uint8_t* end, Py_ssize_t end_len, TxnUsage* usage,
) except -1
