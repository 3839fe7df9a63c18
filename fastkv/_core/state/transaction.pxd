# Transaction execution: all writes happen at one revision, or none do. See transaction.pyx.

from libc.stdint cimport uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.operations cimport Command
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result


# The limits of a transaction with CommandFlag.STRICT on work that depends on the stored data. They decide results, so
# they are the same on all nodes, and a change needs a protocol version.
cpdef enum:
    MAX_KEYS_COMPARED_PER_TXN = 1_000_000
    MAX_MIB_READ_PER_TXN = 2048     # of values that it compares, overwrites or deletes
    MAX_MIB_REWRITTEN_PER_TXN = 64  # of values that it appends to or keeps; the memtable holds a new copy of each


# What one entry has read and changed so far.
cdef struct TxnUsage:
    Py_ssize_t keys                 # keys deleted by ranges
    Py_ssize_t nbytes               # total size of their records
    Py_ssize_t result_limit         # the maximum size of the transaction's payload
    bint is_strict                  # whether the limits above apply
    bint changed                    # whether any key has changed
    uint8_t* path                   # NULL unless TXN_ETCD_RULES: whether the next transaction's comparisons hold
    Py_ssize_t keys_read            # keys in the ranges that were compared, or with TXN_ETCD_RULES also scanned
    Py_ssize_t compared_bytes       # of the values in compared ranges
    int spans                       # ranges that were checked for records on disk


# Execute a transaction that `txn_codec` has validated, and return whether it changed anything. The payload is written
# to `out`, and `result` points to it.
cdef int apply_txn(Keyspace keys, const Command* txn, WriteBuffer out, Result* result) except -1
# Apply a DELETE_RANGE command. Return OK, or TOO_MANY_KEYS without changing anything.
cdef int delete_range(Keyspace keys, const Command* command, TxnUsage* usage) except -1


cdef inline TxnUsage new_usage() noexcept:
    return TxnUsage(0, 0, 0, False, False, NULL, 0, 0, 0)
