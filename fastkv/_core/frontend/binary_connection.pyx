"""A connection of the binary protocol, compiled from socket to batch and back.

Bytes are received into the frame reader's buffer (asyncio.BufferedProtocol), and all complete frames of a read are
parsed in one pass. A client's GET, SESSION and write operations go directly to the ingress, without a Python object per
operation. All other frames are passed to the owner as Python calls. `base_connection.pyx` sends the replies.

Redis clients use the same port. The first bytes identify them, and the owner then transfers the transport to a
`RedisConnection`.
"""

import os
import socket

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.codes cimport FRAME_HEADER_BYTES, FrameFlag, Opcode, Status
from fastkv._core.cursor cimport load_u16, store_u16, store_u32, store_u64
from fastkv._core.frontend.rate_limit cimport RateLimiter
from fastkv._core.frontend.frames cimport Frame, FrameReader
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.recv_buffer cimport READ_BYTES
from fastkv._core.frontend.replies cimport Outbox
from fastkv._core.frontend.base_connection cimport BaseConnection, LONG_REPLY_BYTES
from fastkv._core.frontend.request_metrics cimport SlowKey, keep_key, read_clock, record_reply
from fastkv._core.limits cimport Limit, refusal
from fastkv._core.log.command cimport peek_key
from fastkv._core.operations cimport operation_by_opcode

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE as _RATE_LIMITED_MESSAGE
from fastkv._core.frontend.frames import FrameTooLarge
from fastkv._core.frontend.replies import status_message

# A write cannot be rejected once it is applied. If the unread replies exceed the threshold for reads by this much, a
# result longer than SHORT_RESULT_BYTES is replaced by OUTCOME_UNKNOWN.
cdef enum:
    CLIENT_OPCODES = 64
    CANCEL_WATCH = 8                # a flag in the first byte of WATCH
    GET_HEADER_BYTES = 4            # both have the length of the key at offset 2
    SCAN_HEADER_BYTES = 16
    UNREAD_RESULTS_BYTES = 128 << 20
    SHORT_RESULT_BYTES = 256


cpdef enum Role:
    UNKNOWN = 0     # before HELLO
    CLIENT = 1
    PEER = 2
    CLOSING = 3     # nothing more is read
    DRAINING = 4    # a client whose accepted requests are still answered; no new ones are read


cdef inline bint starts_with_resp(const uint8_t* data, Py_ssize_t nbytes) noexcept nogil:
    """Return whether the first bytes are from a Redis client: a RESP array, an inline command or an empty line.

    A frame starts with its length, which is at most 64 KiB before HELLO. So its third byte is 0 if its first is not.
    """
    return nbytes >= 3 and data[2] != 0 and (data[0] in b"*\r\n \t" or b"a" <= data[0] | 0x20 <= b"z")


def is_resp(const uint8_t[::1] data not None):
    """Return whether a connection that starts with these bytes is a Redis client."""
    return bool(data.shape[0]) and starts_with_resp(&data[0], data.shape[0])


cdef class BinaryConnection(BaseConnection):
    """A connection of the binary protocol. Everything off the hot path is passed to `owner`:

    * `connection_made(connection)`, `connection_lost(connection)`;
    * `hello(connection, request_id, body)`: the owner replies and calls `configure`;
    * `request(connection, opcode, request_id, body, db)`: a client request that the ingress does not handle;
    * `resp_detected(connection, received)`: text arrived instead of a frame; the owner calls `release_transport`;
    * `peer_frame(node_id, opcode, code, request_id, body, is_alone)`: every frame from a peer, except PING;
    * `protocol_error(connection, status, text)`: an ERROR frame was sent, and the connection is closing;
    * `receive_budget`: the memory for a client's large frames.
    """

    cdef FrameReader reader
    cdef object reservation         # for the frame that is being received, if it is large; or None
    cdef dict reserved              # by request ID: the reservations of large requests in flight
    cdef Ingress ingress
    cdef object owner
    cdef readonly int role
    cdef readonly str peer_id
    cdef readonly bint silent       # too little has arrived to tell the protocol
    cdef SlowKey kept_key           # of one request in flight; none if it is empty
    cdef uint64_t kept_id
    cdef uint16_t kept_db

    def __init__(
        self, Outbox outbox not None, Ingress ingress not None, owner, *,
        Py_ssize_t hello_limit_bytes, Py_ssize_t output_limit_bytes, double output_timeout_s=30,
    ):
        BaseConnection.__init__(self, outbox, output_limit_bytes, output_timeout_s)
        self.reader = FrameReader(hello_limit_bytes)
        self.reserved = {}
        self.ingress = ingress
        self.owner = owner
        self.role = UNKNOWN
        self.peer_id = ""
        self.silent = True

    # -- asyncio callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport):
        self.open(transport)
        self.owner.connection_made(self)

    def _input_bytes(self):
        return self.reader.end - self.reader.start

    def _other_bytes(self):
        return self.reader.spare_bytes

    def connection_lost(self, exc):
        self.role = CLOSING
        self.forget_transport()
        if self.reservation is not None:
            self.reservation.release()
        for reservation in self.reserved.values():
            reservation.release()
        self.reservation, self.reserved = None, {}
        self.owner.connection_lost(self)

    def get_buffer(self, Py_ssize_t sizehint):
        if self.reader.view is not None and not self.reader.end:
            return self.reader.view
        return self.reader.get_buffer(sizehint)

    def buffer_updated(self, Py_ssize_t nbytes):
        cdef Frame frame
        read_clock(&self.stats.counts)
        self.reader.received(nbytes)
        self.active_s = self.stats.counts.now_s
        if self.role == UNKNOWN and self.reader.end >= 3:
            self.silent = False
            if starts_with_resp(self.reader.data, self.reader.end):
                self.owner.resp_detected(self, (<char*>self.reader.data)[:self.reader.end])
                return
        try:
            while self.role < CLOSING and self.reader.next(&frame):
                if self.reservation is not None:
                    self.keep_reservation(frame.request_id)
                self.handle_frame(&frame)
        except FrameTooLarge as error:
            text = str(error)
            if self.role == CLIENT:
                text = refusal(Limit.FRAME_SIZE, error.nbytes, self.reader.limit_bytes).decode()
            self.close_with_error(Status.FRAME_TOO_LARGE, text)
        if self.role == PEER and self.reader.start == self.reader.end and self.reader.capacity == READ_BYTES:
            self.reader.start = self.reader.end = 0     # there are few peers, so each can keep its buffer
        else:
            self.reader.compact()
        if self.role == CLOSING:
            self.close()
        elif self.role == CLIENT and self.reader.end >= READ_BYTES:
            self.reservation = self.reservation or self.owner.receive_budget.reserve(self._update_reading)
            self.reservation.update(self.reader.end)
            self._update_reading()

    cdef int keep_reservation(self, uint64_t request_id) except -1:
        """Keep the memory of the frame that is now complete until its reply."""
        self.release_memory(request_id)     # a client may reuse an ID
        self.reservation.is_complete = True
        self.reserved[request_id], self.reservation = self.reservation, None
        self._update_reading()
        return 0

    cdef inline int release_memory(self, uint64_t request_id) except -1:
        if len(self.reserved) and request_id in self.reserved:
            self.reserved.pop(request_id).release()
        return 0

    def _update_reading(self):
        if self.role < CLOSING and not self.transport.is_closing():
            self.set_reading(not (self.output_full or self.reservation is not None and self.reservation.is_waiting))

    def eof_received(self):
        return False                # close; pending replies are dropped

    def pause_writing(self):
        """Stop reading requests, because the other side is not reading its replies."""
        self.output_full = True
        self._update_reading()

    def resume_writing(self):
        self.output_full = False
        self._update_reading()      # `queued` stays set: the buffer is below the low-water mark, but may not be empty

    # -- frames ------------------------------------------------------------------------------------------------------

    cdef int handle_frame(self, Frame* frame) except -1:
        if self.limited and not self.admit(frame):
            return 0
        if self.role == CLIENT and not self.kept_key.nbytes:
            self.keep_key_of(frame)
        if frame.opcode == Opcode.DELETE_RANGE and self.ingress.table.slots is not None:
            return self.handle_frame_in_python(frame)       # it may have to cover other shards
        if self.role == CLIENT and self.ingress.try_submit(
                self, frame.request_id, frame.opcode, frame.code, frame.body, frame.length):
            return 0
        return self.handle_frame_in_python(frame)

    cdef void keep_key_of(self, const Frame* frame) noexcept:
        cdef Py_ssize_t nbytes = 0, start = <int>GET_HEADER_BYTES if frame.opcode == Opcode.GET else SCAN_HEADER_BYTES
        cdef const uint8_t* key = NULL
        if frame.opcode in (Opcode.GET, Opcode.SCAN) and frame.length >= start:
            key, nbytes = frame.body + start, min(load_u16(frame.body + 2), frame.length - start)
        elif operation_by_opcode(frame.opcode) != NULL:
            key = peek_key(frame.body, frame.length, &nbytes)
        if key != NULL:
            keep_key(&self.kept_key, key, nbytes)
            self.kept_id, self.kept_db = frame.request_id, frame.code

    cdef int log_slow(self, uint64_t request_id, uint8_t opcode, uint32_t took_us) except -1:
        cdef bint is_long_lived = opcode in (
            Opcode.WATCH, Opcode.BACKUP, Opcode.ADMIN, Opcode.SHARD, Opcode.HELLO, Opcode.GOODBYE)
        if not is_long_lived and self.stats.slow.admits(took_us, self.stats.counts.now_us):
            key = self.kept_key.data[:self.kept_key.nbytes] if request_id == self.kept_id else b""
            self.stats.slow.on_slow(self, opcode, self.kept_db, key, took_us)
        return 0

    cdef int handle_frame_in_python(self, Frame* frame) except -1:
        cdef bytes body = (<char*>frame.body)[:frame.length]
        if frame.opcode == Opcode.PING:
            self.write_reply(
                frame.request_id, Opcode.PING, Status.OK, 0, self.stats.counts.now_us,
                NULL, 0, frame.body, frame.length)
            self.ingress.request_wake()
        elif self.role == PEER:
            is_alone = self.reader.end == FRAME_HEADER_BYTES + <Py_ssize_t>frame.length
            self.owner.peer_frame(self.peer_id, frame.opcode, frame.code, frame.request_id, body, is_alone)
        elif self.role == CLIENT and frame.opcode != Opcode.WATCH and self.is_congested(0):
            self.ingress.reject(self, frame.request_id, frame.opcode, Status.OVERLOADED)
        elif self.role == CLIENT:
            self.owner.request(self, frame.opcode, frame.request_id, body, frame.code)
        elif frame.opcode == Opcode.HELLO:
            self.owner.hello(self, frame.request_id, body)
        else:
            self.close_with_error(Status.UNAUTHENTICATED, "the first frame of a connection must be HELLO")
        return 0

    cdef bint admit(self, Frame* frame) except -1:
        """Count a request against the rate limits. Returns False, after rejecting it, if it exceeds one."""
        if frame.opcode == Opcode.WATCH and frame.length and frame.body[0] & CANCEL_WATCH:
            return True         # clients do not repeat it, so the watch would stay open
        cdef bint allowed = self.begin_request()
        if frame.opcode == Opcode.WATCH:        # has any number of replies, and its own limit
            self.end_request()
        if not allowed:
            self.reply(frame.request_id, frame.opcode, Status.OVERLOADED, 0, _RATE_LIMITED_MESSAGE)
            self.ingress.request_wake()
        return allowed

    def configure(self, int role, str peer_id, Py_ssize_t frame_limit_bytes, caller=None, RateLimiter address=None):
        """Set the connection's role, principal and limits after HELLO is accepted."""
        self.role = role
        self.set_principal(caller)
        self.set_limiters(caller, address)
        self.peer_id = peer_id
        self.reader.limit_bytes = frame_limit_bytes

    def close_with_error(self, uint16_t status, str text):
        """Send an ERROR frame, then close."""
        cdef bytes body = text.encode()
        self.write_reply(
            0, Opcode.ERROR, status, 0, self.stats.counts.now_us, NULL, 0, <const uint8_t*><char*>body, len(body))
        self.role = CLOSING
        self.owner.protocol_error(self, status, text)
        self.close()

    # -- replies -------------------------------------------------------------------------------------------------------

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef uint8_t* at
        cdef bytes text
        cdef uint16_t error_status = Status.OK
        cdef uint32_t took_us
        cdef bint is_long = body_bytes > LONG_REPLY_BYTES and opcode == Opcode.GET
        if opcode == Opcode.GET or opcode == Opcode.SCAN or opcode == Opcode.LEASES:
            if status == Status.OK and self.is_congested(0):
                error_status = Status.OVERLOADED
        elif body_bytes > SHORT_RESULT_BYTES and status <= Status.PRECONDITION_FAILED and opcode != Opcode.WATCH:
            if self.is_congested(-<Py_ssize_t>UNREAD_RESULTS_BYTES):
                error_status = Status.OUTCOME_UNKNOWN
        if error_status != Status.OK:
            text = status_message(error_status)
            return self.write_reply(
                request_id, opcode, error_status, 0, received_us, NULL, 0, <const uint8_t*><char*>text, len(text))
        if self.role != PEER:
            # The counters above the client opcodes belong to Redis commands.
            took_us = record_reply(&self.stats.counts, opcode if opcode < CLIENT_OPCODES else 0, status, received_us)
            if took_us >= self.stats.slow.threshold_us:
                self.log_slow(request_id, opcode, took_us)
            if request_id == self.kept_id:
                self.kept_key.nbytes = 0
        self.release_memory(request_id)
        if self.in_flight and opcode != Opcode.WATCH:       # `admit` has already released a watch
            self.end_request()
        if self.transport is None:
            return 0                # the client has disconnected
        at = self.out.extend(FRAME_HEADER_BYTES + head_bytes + (0 if is_long else body_bytes))
        store_u32(at, <uint32_t>(head_bytes + body_bytes))
        at[4] = opcode
        at[5] = flags | <uint8_t>FrameFlag.RESPONSE
        store_u16(at + 6, status)
        store_u64(at + 8, request_id)
        if head_bytes:
            memcpy(at + FRAME_HEADER_BYTES, head, head_bytes)
        if is_long:
            self.send_with(body, body_bytes)
        elif body_bytes:
            memcpy(at + FRAME_HEADER_BYTES + head_bytes, body, body_bytes)
        return self.mark_dirty()

    def reply_uncopied(self, uint64_t request_id, uint8_t opcode, bytes body not None, received_us):
        """Reply OK to a read, and pass the body to the transport as it is. Copying hundreds of MB would be a stall."""
        if self.transport is None or self.is_congested(0):
            self.reply(request_id, opcode, Status.OK, 0, body, received_us)
            return
        self.reply(request_id, opcode, Status.OK, 0, b"", received_us)
        if self.transport is not None:
            store_u32(self.out.data + self.out.length - FRAME_HEADER_BYTES, <uint32_t>len(body))
            self.send()
            self.enqueue(body)

    def begin_drain(self):
        """Stop reading a client's requests. Those already accepted are still answered."""
        if self.role == CLIENT:
            self.set_reading(False)
            self.role = DRAINING

    def send_goodbye(self):
        """Send GOODBYE and close. This tells the client that its unanswered requests were not executed.

        Every accepted request must have been answered.
        """
        if self.role == DRAINING:
            self.write_reply(0, Opcode.GOODBYE, Status.OK, 0, self.stats.counts.now_us, NULL, 0, NULL, 0)
        self.close()

    def close(self):
        """Send the buffered replies, then close. Nothing more is read."""
        self.role = CLOSING
        if self.transport is not None:
            self.flush()
        if self.transport is not None and not self.transport.is_closing():
            self.transport.close()

    def detach(self):
        """Close the connection and return its socket, or None if the kernel has not accepted all replies.

        The socket is a duplicate, because the event loop closes the original.
        """
        cdef object duplicate = None
        if self.transport is not None:
            self.flush()
        if self.transport is not None and not self.transport.is_closing() and self.unread_bytes() == 0:
            duplicate = socket.socket(fileno=os.dup(self.fd))
        self.abort()
        return duplicate

    def release_transport(self):
        """Flush and return the transport, or None if it is closed. The owner receives `connection_lost`."""
        cdef object transport = self.transport
        if transport is None or transport.is_closing():
            return None
        self.flush()
        self.connection_lost(None)
        return transport

    def abort(self):
        """Close immediately."""
        self.role = CLOSING
        if self.transport is not None:
            self.transport.abort()
