"""Encodes the results of a transaction (`state/transaction.pyx`) as etcd's response, following its plan.

As in etcd, the header of an operation has only a revision, which includes the transaction's changes up to that
operation, and the header of a nested transaction is empty.
"""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memmove

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport RECORD_HEADER_BYTES, RESULT_BYTES, Status
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, load_u16, load_u32, load_u64, read_span
from fastkv._core.grpc.call cimport Endpoint
from fastkv._core.grpc.kv_requests cimport (
    IS_RANGE, Method, PLAN_HEADER_BYTES, WANTS_COUNT_ONLY, WANTS_KEYS_ONLY, WANTS_PREVIOUS,
)
from fastkv._core.grpc.protobuf cimport (
    KeyValue, begin_message_field, header_field_bytes, key_value_field_bytes, key_value_of, key_value_of_parts,
    varint_field_bytes, write_header_field, write_key_value_field, write_varint_field,
)
from fastkv._core.internal_key cimport Key
from fastkv._core.state.result cimport Result
from fastkv._core.varint cimport varint_bytes, write_varint

cdef enum:
    OUTCOME_BYTES = 8               # before the results of a transaction
    PAGE_HEADER_BYTES = 16          # u64 revision | u32 items | u32 keys in the range
    ITEM_HEADER_BYTES = 8


cdef int read_result(Cursor* results, Result* out) except -1:
    cdef const uint8_t* at = NULL
    if read_span(results, RESULT_BYTES, &at) < 0 or read_span(results, load_u32(at + 4), &out.payload) < 0:
        raise AssertionError("a transaction has fewer results than its plan")
    out.status, out.payload_len, out.revision = load_u16(at), load_u32(at + 4), load_u64(at + 8)
    return 0


cdef class ResponseWriter:
    """Writes one response at a time, into a buffer that it reuses. `entry` always points to an entry of the plan."""

    def __cinit__(self):
        self.out = WriteBuffer()

    cdef bytes respond(self, Endpoint endpoint, bytes plan, uint64_t revision, Key payload):
        cdef const uint8_t* entry = <const uint8_t*><char*>plan
        cdef Cursor results
        self.out.length = 0
        write_header_field(self.out.extend(header_field_bytes(endpoint, revision)), endpoint, revision)
        if entry[0] == Method.TXN_OP:
            self.put_txn(entry, payload)
        else:
            cursor_init(&results, payload.at + OUTCOME_BYTES, payload.nbytes - OUTCOME_BYTES)
            self.put_operation(entry, &results, False)
        return self.out.take()

    cdef Py_ssize_t begin_field(self, uint8_t number, Py_ssize_t expected) except -1:
        """Start a message field of about `expected` bytes. Return the position of its contents."""
        begin_message_field(self.out.extend(1 + varint_bytes(expected)), number, expected)
        return self.out.length

    cdef int end_field(self, Py_ssize_t begin, Py_ssize_t expected) except -1:
        """Write the length of a field. Move its contents if the length takes more or fewer bytes than expected."""
        cdef Py_ssize_t nbytes = self.out.length - begin
        cdef Py_ssize_t length_at = begin - varint_bytes(expected)
        cdef Py_ssize_t moved_to = length_at + varint_bytes(nbytes)
        if moved_to != begin:
            self.out.extend(max(0, moved_to - begin))
            memmove(self.out.data + moved_to, self.out.data + begin, nbytes)
            self.out.length = moved_to + nbytes
        write_varint(self.out.data + length_at, nbytes)
        return 0

    cdef int put_number(self, uint8_t number, uint64_t value) except -1:
        write_varint_field(self.out.extend(varint_field_bytes(value)), number, value)
        return 0

    cdef int put_item(self, uint8_t number, KeyValue kv, uint8_t options) except -1:
        if options & WANTS_KEYS_ONLY:
            kv.value_bytes = 0
        write_key_value_field(self.out.extend(key_value_field_bytes(&kv)), number, &kv)
        return 0

    cdef int put_items(self, uint8_t number, const uint8_t* entry, const Result* read) except -1:
        """Write the keys that a GET or SCAN step has found."""
        cdef const uint8_t* at
        cdef const uint8_t* key
        cdef KeyValue kv
        if not entry[1] & IS_RANGE:
            if read.status == Status.OK:
                kv = key_value_of(entry + PLAN_HEADER_BYTES, load_u32(entry + 2), read.payload, read.payload_len)
                self.put_item(number, kv, entry[1])
            return 0
        at = read.payload + PAGE_HEADER_BYTES
        while at < read.payload + read.payload_len:
            key = at + ITEM_HEADER_BYTES + RECORD_HEADER_BYTES
            kv = key_value_of_parts(key, load_u16(at), at + ITEM_HEADER_BYTES, key + load_u16(at), load_u32(at + 4))
            self.put_item(number, kv, entry[1])
            at = key + load_u16(at) + load_u32(at + 4)
        return 0

    cdef int put_operation(self, const uint8_t* entry, Cursor* results, bint is_nested) except -1:
        cdef uint8_t method = entry[0], options = entry[1]
        cdef Result previous, result
        cdef Py_ssize_t header
        cdef uint64_t count         # of the keys that it has found or deleted
        if options & WANTS_PREVIOUS:
            read_result(results, &previous)
        read_result(results, &result)
        if method == Method.TXN_OP:
            self.begin_field(1, 0)
            return self.put_txn(entry, Key(result.payload, result.payload_len))
        if not options & IS_RANGE:
            count = result.status == Status.OK
        else:
            count = load_u32(result.payload + 12) if method == Method.RANGE_OP else load_u64(result.payload)
        if is_nested:
            header = self.begin_field(1, 0)
            self.put_number(3, result.revision)
            self.end_field(header, 0)
        if method == Method.RANGE_OP:
            if not options & WANTS_COUNT_ONLY:
                self.put_items(2, entry, &result)
                self.put_number(3, options & IS_RANGE and count > load_u32(result.payload + 8))
            return self.put_number(4, count)
        if method == Method.DELETE_OP:
            self.put_number(2, count)
        if options & WANTS_PREVIOUS:
            self.put_items(3 if method == Method.DELETE_OP else 2, entry, &previous)
        return 0

    cdef int put_txn(self, const uint8_t* entry, Key payload) except -1:
        cdef bint succeeded = payload.at[0]
        cdef const uint8_t* end = entry + PLAN_HEADER_BYTES + load_u32(entry + (6 if succeeded else 2))
        cdef Cursor results
        cdef Py_ssize_t outer, inner, expected
        cursor_init(&results, payload.at + OUTCOME_BYTES, payload.nbytes - OUTCOME_BYTES)
        self.put_number(2, succeeded)
        entry += PLAN_HEADER_BYTES + (0 if succeeded else load_u32(entry + 6))
        while entry < end:
            expected = 0
            if entry[0] == Method.TXN_OP and cursor_left(&results) >= RESULT_BYTES:     # or each level would move it
                expected = load_u32(results.at + 4)
            outer = self.begin_field(3, expected)
            inner = self.begin_field(entry[0], expected)
            self.put_operation(entry, &results, True)
            self.end_field(inner, expected)
            self.end_field(outer, expected)
            entry += PLAN_HEADER_BYTES + load_u32(entry + 2)
        return 0
