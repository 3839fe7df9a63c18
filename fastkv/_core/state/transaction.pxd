# Transaction execution: all writes happen at one revision, or none do. See transaction.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.operations cimport Command
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.result cimport Result


# What one entry has read and changed so far.
cdef struct TxnUsage:
    Py_ssize_t keys                 # keys deleted by ranges
    Py_ssize_t nbytes               # total size of their records
    Py_ssize_t result_limit         # the maximum size of the transaction's payload
    int64_t store_bytes             # before the transaction
    bint is_txn                     # not a lone DELETE_RANGE
    bint changed                    # whether any key has changed
    uint8_t* path                   # NULL unless TXN_ETCD_RULES: whether the next transaction's comparisons hold
    Py_ssize_t keys_read            # keys in the ranges that were compared, or with TXN_ETCD_RULES also scanned
    Py_ssize_t compared_bytes       # of the values in compared ranges
    int spans                       # ranges that were opened
    Py_ssize_t foreign_keys         # those of `keys` that belong to other shards, and were waiting for the sweep


# Execute a transaction that `txn_codec` has validated, and return whether it changed anything. The payload is written
# to `out`, and `result` points to it.
cdef int apply_txn(Keyspace keys, const Command* txn, WriteBuffer out, Result* result) except -1
# Queue all cold keys and ranges in both branches of a transaction, so that they are fetched together.
cdef int queue_txn_reads(Keyspace keys, const Command* txn, TxnUsage* usage) except -1
# Apply a DELETE_RANGE command. Return OK, or TOO_MANY_KEYS without changing anything.
cdef int delete_range(Keyspace keys, const Command* command, TxnUsage* usage) except -1


cdef inline TxnUsage new_usage() noexcept:
    return TxnUsage(0, 0, 0, 0, False, False, NULL, 0, 0, 0, 0)
