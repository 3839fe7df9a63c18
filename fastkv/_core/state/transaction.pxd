# Transaction execution: all writes happen at one revision, or none do. See transaction.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result


# What one entry has changed so far. An entry is applied without yielding, so it is limited by MAX_KEYS_PER_ENTRY and
# MAX_BYTES_PER_ENTRY.
cdef struct TxnUsage:
    Py_ssize_t keys                 # keys deleted by ranges
    Py_ssize_t nbytes               # total size of their records
    bint changed                    # whether any key has changed


# Execute a transaction that `txn_codec` has validated, and return whether it changed anything. The payload is written
# to `out`, and `result` points to it.
cdef int apply_txn(Keyspace keys, const uint8_t* at, size_t nbytes, WriteBuffer out, Result* result) except -1
# Delete the keys in [start, end). Return OK, or TOO_MANY_KEYS without changing anything.
cdef int delete_range(
    Keyspace keys, const uint8_t* start, Py_ssize_t start_len, const uint8_t* end, Py_ssize_t end_len, TxnUsage* usage,
) except -1
