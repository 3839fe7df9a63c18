# Encoding of a transaction's results as etcd's responses. See kv_responses.pyx.

from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor
from fastkv._core.grpc.call cimport Endpoint
from fastkv._core.grpc.protobuf cimport KeyValue
from fastkv._core.internal_key cimport Key
from fastkv._core.state.result cimport Result


cdef class ResponseWriter:
    cdef WriteBuffer out

    cdef bytes respond(self, Endpoint endpoint, bytes plan, uint64_t revision, Key payload)
    cdef Py_ssize_t begin_field(self, uint8_t number, Py_ssize_t expected) except -1
    cdef int end_field(self, Py_ssize_t begin, Py_ssize_t expected) except -1
    cdef int put_number(self, uint8_t number, uint64_t value) except -1
    cdef int put_item(self, uint8_t number, KeyValue kv, uint8_t options) except -1
    cdef int put_items(self, uint8_t number, const uint8_t* entry, const Result* read) except -1
    cdef int put_operation(self, const uint8_t* entry, Cursor* results, bint is_nested) except -1
    cdef int put_txn(self, const uint8_t* entry, Key payload) except -1
