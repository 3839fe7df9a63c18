"""The handlers of etcd's Range, Put, DeleteRange and Txn. They submit to the ingress, with the call as the sink.

A plain Put or DeleteRange allocates only its response. Other requests also keep one object in `call.state`: the key, or
the plan (see `kv_requests.pyx`).
"""

import logging

from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.codes cimport COMMAND_HEADER_BYTES, Consistency, Opcode, Status
from fastkv._core.cursor cimport load_u64
from fastkv._core.frontend.request_metrics cimport RequestStats
from fastkv._core.grpc.call cimport Call, Code, Endpoint, Handler
from fastkv._core.grpc.kv_requests cimport (
    IS_RANGE, Method, RangeRequest, STEP_HEADER_BYTES, TXN_HEADER_BYTES, Translator, WANTS_COUNT_ONLY, WANTS_KEYS_ONLY,
    WANTS_PREVIOUS, read_range,
)
from fastkv._core.grpc.kv_responses cimport ResponseWriter
from fastkv._core.grpc.protobuf cimport (
    KeyValue, header_field_bytes, key_value_field_bytes, key_value_of, new_message, varint_field_bytes,
    write_header_field, write_key_value_field, write_varint_field,
)
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.operations cimport operation_by_opcode

from fastkv._core.grpc.kv_requests import InvalidRequest

log = logging.getLogger(__name__)

cdef enum:
    SMALL_RECORD_BYTES = 4096       # the limit on streams bounds the memory of such responses
    ONLY_STEP = COMMAND_HEADER_BYTES + TXN_HEADER_BYTES     # its position in a transaction without comparisons


cdef class KvHandler(Handler):
    """`errors` maps each `Problem` to a (code, text). `fallback(call, message)` serves the rare requests."""

    cdef dict errors
    cdef object fallback

    def __init__(self, dict errors not None, fallback=None):
        self.errors, self.fallback = errors, fallback

    cdef int receive(self, Call call, const uint8_t* message, Py_ssize_t nbytes) except -1:
        try:
            if not self.submit(call, Key(message, nbytes)):
                self.fallback(call, (<const char*>message)[:nbytes])
        except InvalidRequest as invalid:
            call.finish(*self.errors[invalid.args[0]])
        return 0

    cdef int on_reply(
        self, Call call, uint64_t request_id, uint16_t status, uint8_t flags, const uint8_t* head,
        Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef bytes response
        if status != Status.OK and status != Status.KEY_NOT_FOUND:
            return finish_with_error(call, status, (<const char*>body)[:body_bytes] if body_bytes else b"")
        if body_bytes > SMALL_RECORD_BYTES and isinstance(self, CommandHandler) and call.overflowing:
            return finish_with_error(call, Status.OUTCOME_UNKNOWN, b"")
        try:
            response = self.encode(call, request_id, status == Status.OK, head, Key(body, body_bytes))
        except Exception:           # it must not interrupt the apply, and a write has been done
            log.exception("an etcd response could not be encoded")
            return finish_with_error(call, Status.OUTCOME_UNKNOWN, b"")
        if response is None:
            return finish_with_error(call, Status.OVERLOADED, b"")
        call.send_message(response)
        return call.finish_with(Code.GRPC_OK, "")

    cdef bint submit(self, Call call, Key message) except -1:
        """Submit the request. Return False if it is for the fallback."""
        raise NotImplementedError(type(self).__name__)

    cdef bytes encode(self, Call call, uint64_t request_id, bint found, const uint8_t* head, Key payload):
        """Return the response, or None to refuse a read."""
        raise NotImplementedError(type(self).__name__)


cdef int finish_with_error(Call call, uint16_t status, bytes message) except -1:
    code, text = call.endpoint.error_of(status, message)
    return call.finish_with(code, text)


cdef class RangeHandler(KvHandler):
    """Range. It serves a current read of one key itself."""

    cdef bint submit(self, Call call, Key message) except -1:
        cdef RangeRequest request
        read_range(message, &request)
        if request.options & IS_RANGE or not request.is_plain:
            return False
        if request.is_serializable and call.endpoint.answered_revision > call.endpoint.ingress.table.revision:
            return False
        call.state = key_bytes(request.key)
        call.endpoint.ingress.read_key(
            call, request.options, Consistency.STALE_READ if request.is_serializable else Consistency.LINEARIZABLE, 0,
            request.key.at, request.key.nbytes)
        return True

    cdef bytes encode(self, Call call, uint64_t options, bint found, const uint8_t* head, Key record):
        cdef Endpoint endpoint = call.endpoint
        cdef bytes key = call.state, response
        cdef uint64_t revision = endpoint.ingress.table.revision
        cdef Py_ssize_t nbytes = header_field_bytes(endpoint, revision) + varint_field_bytes(found)
        cdef bint has_item = found and not options & WANTS_COUNT_ONLY
        cdef KeyValue kv
        cdef uint8_t* at = NULL
        if record.nbytes > SMALL_RECORD_BYTES and call.congested:
            return None
        if has_item:
            kv = key_value_of(<const uint8_t*><char*>key, len(key), record.at, record.nbytes)
            if options & WANTS_KEYS_ONLY:
                kv.value_bytes = 0
            nbytes += key_value_field_bytes(&kv)
        response = new_message(nbytes, &at)
        at = write_header_field(at, endpoint, revision)
        if has_item:
            at = write_key_value_field(at, 2, &kv)
        write_varint_field(at, 4, found)
        return response


cdef class CommandHandler(KvHandler):
    """Put, DeleteRange or Txn. The fallback gets a valid Txn that sorts, filters, or reads a past revision."""

    cdef Method method
    cdef Translator translator
    cdef ResponseWriter writer

    def __init__(self, Method method, dict errors not None, fallback=None):
        KvHandler.__init__(self, errors, fallback)
        self.method, self.translator, self.writer = method, Translator(), ResponseWriter()

    cdef bint submit(self, Call call, Key message) except -1:
        try:
            self.translator.translate(self.method, message, call.endpoint.ingress.table.limits.memory_bytes)
            return self.submit_translated(call)
        finally:
            if message.nbytes > SMALL_RECORD_BYTES:     # do not keep the memory of a large request
                self.translator.body.clear()
                self.translator.plan.clear()

    cdef bint submit_translated(self, Call call) except -1:
        cdef Translator translator = self.translator
        cdef uint8_t opcode = Opcode.TXN
        cdef Py_ssize_t start = 0
        if not translator.is_plain:
            return False
        if self.method != Method.TXN_OP and not translator.plan.data[1] & WANTS_PREVIOUS:
            opcode, start = translator.body.data[ONLY_STEP + 4], ONLY_STEP + STEP_HEADER_BYTES
        else:
            call.state = translator.plan.take()
        call.endpoint.ingress.write(
            call, opcode, operation_by_opcode(opcode), 0, translator.body.data + start, translator.body.length - start)
        return True

    cdef bytes encode(self, Call call, uint64_t opcode, bint found, const uint8_t* head, Key payload):
        cdef uint64_t revision = load_u64(head), deleted = 0
        cdef bytes response
        cdef uint8_t* at = NULL
        call.endpoint.answered_revision = max(call.endpoint.answered_revision, revision)
        if opcode == Opcode.TXN:
            return self.writer.respond(call.endpoint, call.state, revision, payload)
        if opcode != Opcode.PUT:
            deleted = found if opcode == Opcode.DELETE else load_u64(payload.at)
        response = new_message(header_field_bytes(call.endpoint, revision) + varint_field_bytes(deleted), &at)
        write_varint_field(write_header_field(at, call.endpoint, revision), 2, deleted)
        return response


cdef RequestStats UNREPORTED = RequestStats()


cdef class InnerCall(Call):
    """A part of the call `outer`, which alone counts in metrics and limits. Ends with `done(code, text, message)`."""

    cdef Call outer
    cdef object done
    cdef bytes response

    def __init__(self, Call outer not None, done):
        self.start(outer.endpoint, outer.handler)
        self.set_principal(outer.caller)
        self.outer, self.done, self.response, self.stats = outer, done, b"", UNREPORTED

    @property
    def congested(self):
        return self.outer.congested

    @property
    def overflowing(self):
        return self.outer.overflowing

    cpdef int write_message(self, bytes message) except -1:
        self.response = message
        return 0

    cpdef int write_status(self, int code, str text) except -1:
        self.done(code, text, self.response)
        return 0

    cpdef Py_ssize_t unsent_bytes(self) except -1:
        return 0
