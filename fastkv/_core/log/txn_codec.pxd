# The inside of a transaction, and what is checked of a command before it goes into the log. See txn_json.pyx.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.cursor cimport Cursor
from fastkv._core.operations cimport Command, Operation


# How a transaction begins: how many comparisons there are, and how many steps for each outcome.
cdef struct TxnHeader:
    uint16_t compares
    uint16_t then
    uint16_t otherwise


# A key, or each one of [key, end), that has to be as it says; an empty `end` is no bound.
cdef struct Compare:
    const uint8_t* key
    const uint8_t* end
    const uint8_t* operand          # a value, or a u64
    uint32_t operand_len
    uint16_t key_len
    uint16_t end_len
    bint is_range
    uint8_t what                    # CompareTarget
    uint8_t relation


# A request without a number: an opcode and the body that its frame would have.
cdef struct Step:
    const uint8_t* body
    uint32_t nbytes
    uint8_t opcode


cdef struct ScanStep:
    const uint8_t* start
    const uint8_t* end
    uint16_t start_len
    uint16_t end_len
    uint32_t limit
    uint32_t limit_bytes
    uint8_t flags


# What a command needs beside a place in the log.
cdef struct Requirements:
    bint time                       # it counts from when it is proposed: the cluster's time has to be in the log
    bint log                        # not so for a transaction that only reads
    bint deletions                  # it compares when a key was deleted
    bint lease                      # it grants or names a lease


# Each reads what comes next: 0, or -1 where the bytes are none.
cdef int read_txn_header(Cursor* cursor, TxnHeader* out) noexcept nogil
cdef int read_compare(Cursor* cursor, Compare* out) noexcept nogil
cdef int read_step(Cursor* cursor, Step* out) noexcept nogil
# Likewise, of a whole body.
cdef int read_get_step(const Step* step, const uint8_t** key, uint16_t* key_len) noexcept nogil
cdef int read_scan_step(const Step* step, ScanStep* out) noexcept nogil

# Reads a command, as `parse_command` does, and says whether it can succeed at all. Answers a Status. Needs the GIL, as
# it uses memory of the module's.
cdef int check_command(
    const Operation* operation, const uint8_t* body, size_t nbytes, size_t value_limit, Command* out,
    Requirements* needs,
) noexcept
# Fills in what stands in an entry and is not the client's to say, so that all nodes apply it alike.
cdef void complete_command(
    const Operation* operation, const Command* command, uint8_t* end, size_t value_limit) noexcept nogil
