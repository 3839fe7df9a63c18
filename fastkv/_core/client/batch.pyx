"""Requests of one opcode that are sent together, and their responses.

A batch is encoded into one buffer with consecutive request ids, so a response's id identifies its request. An ordinary
response is decoded in the receive buffer; any other is stored for the caller to interpret.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.client.items cimport ItemFactory
from fastkv._core.codes cimport CommandFlag, FRAME_HEADER_BYTES, FrameFlag, MAX_KEY_BYTES, Opcode, Status
from fastkv._core.cursor cimport load_u32, load_u64, store_u16, store_u32, store_u64
from fastkv._core.frontend.frames cimport Frame, FrameReader
from fastkv._core.invariant cimport invariant
from fastkv._core.log.command cimport command_bytes, init_command, write_command
from fastkv._core.operations cimport Command, Operation, operation_by_opcode

cdef enum:
    REVISION_BYTES = 8
    GET_HEADER_BYTES = 4


cdef class Batch:
    """Requests of one opcode with consecutive ids, and the result of each."""

    cdef readonly int opcode
    cdef readonly Py_ssize_t outstanding    # requests without a response
    cdef readonly Py_ssize_t max_body_bytes
    cdef readonly Py_ssize_t succeeded      # writes with status OK
    cdef readonly Py_ssize_t created        # writes that created their key
    cdef readonly uint64_t revision         # the highest revision of the successful writes
    cdef readonly int flags                 # the union of the flags of all responses
    cdef readonly bytes frames
    # For each request: None until its response arrives; then the item read, True for a successful write, or (status,
    # flags, body) for anything else.
    cdef readonly list results
    cdef uint64_t first_id
    cdef list keys
    cdef ItemFactory factory
    cdef list futures                       # one future per request, or None

    def __len__(self):
        return len(self.results)

    cdef uint8_t* add_frame(self, WriteBuffer out, Py_ssize_t body_bytes) except NULL:
        """Append a frame header and return the space for its body. `assign_ids` sets the database and the id."""
        cdef uint8_t* at
        if body_bytes > 0xFFFF_FFFF:
            raise ValueError(f"frame body must be smaller than 4 GiB, got {body_bytes} bytes")
        at = out.extend(FRAME_HEADER_BYTES + body_bytes)
        store_u32(at, <uint32_t>body_bytes)
        at[4] = <uint8_t>self.opcode
        at[5] = 0
        self.max_body_bytes = max(self.max_body_bytes, body_bytes)
        return at + FRAME_HEADER_BYTES

    cdef object finish(self, WriteBuffer out, Py_ssize_t count):
        self.frames = out.take()
        self.results = [None] * count
        self.outstanding = count
        return self

    def assign_ids(self, uint64_t first_id, uint16_t db=0):
        """Assign consecutive request ids from `first_id`, and the database. Call once, before sending."""
        cdef uint8_t* at = <uint8_t*>PyBytes_AS_STRING(self.frames)     # safe to mutate: not shared yet
        cdef Py_ssize_t number
        invariant(not self.first_id, "a batch can be sent only once")
        self.first_id = first_id
        for number in range(len(self.results)):
            store_u16(at + 6, db)
            store_u64(at + 8, first_id + <uint64_t>number)
            at += FRAME_HEADER_BYTES + load_u32(at)

    def covers(self, uint64_t request_id):
        """Return whether the id belongs to one of the requests."""
        return self.first_id <= request_id < self.first_id + <uint64_t>len(self.results)

    cdef int resolve(self, uint64_t number, object outcome) except -1:
        """Set the result of a request's future, if it has one."""
        if self.futures is not None:
            future = self.futures[number]
            if not future.done():
                future.set_result(outcome)
        return 0

    cdef bint record_response(self, const Frame* frame) except -1:
        """Record a response. Returns False if the frame is not a response to this batch."""
        cdef uint64_t number = frame.request_id - self.first_id         # wraps around for a lower id
        cdef object result = None
        if number >= <uint64_t>len(self.results) or frame.opcode != self.opcode \
                or not frame.flags & FrameFlag.RESPONSE:
            return False
        if self.results[number] is not None:
            return True
        self.flags |= frame.flags
        if self.factory is not None and not frame.flags & FrameFlag.STALE:
            if frame.code == Status.OK:
                result = self.factory.read(self.keys[number], frame.body, frame.length)
            elif frame.code == Status.KEY_NOT_FOUND:
                result = self.factory.make(self.keys[number], None, 0, 0, 0, 0)
            if result is not None:
                self.resolve(number, result)
        elif frame.code == Status.OK and self.factory is None and frame.length == REVISION_BYTES:
            self.succeeded += 1
            self.created += frame.flags & FrameFlag.CREATED != 0
            self.revision = max(self.revision, load_u64(frame.body))
            result = True
            if self.futures is not None:
                self.resolve(number, load_u64(frame.body))
        if result is None:
            result = (frame.code, frame.flags, PyBytes_FromStringAndSize(<const char*>frame.body, frame.length))
        self.results[number] = result
        self.outstanding -= 1
        return True


def encode_writes(int opcode, list pairs not None, session=None, lease=None, list futures=None):
    """Build a batch with a write for each (key, argument). Raises ValueError for an invalid key or argument.

    All writes use the same `lease`. `session` is the client id and the sequence number of the first write; the others
    follow consecutively. Each future in `futures` receives the revision of its write if the write succeeds.
    """
    cdef Batch batch = Batch()
    cdef WriteBuffer out = WriteBuffer()
    cdef const Operation* operation = operation_by_opcode(<uint8_t>opcode)
    cdef Command command
    cdef uint64_t client_id = 0, sequence = 0
    cdef bytes key, argument
    batch.opcode = opcode
    batch.futures = futures
    if session is not None:
        client_id, sequence = session
    for key, argument in pairs:
        init_command(&command, operation, key, argument, None, lease, None)
        if session is not None:
            command.flags |= <uint8_t>CommandFlag.WITH_SESSION
            command.client_id = client_id
            command.sequence = sequence
            sequence += 1
        write_command(&command, batch.add_frame(out, command_bytes(&command)))
    return batch.finish(out, len(pairs))


def encode_reads(list keys not None, uint8_t consistency, ItemFactory factory not None, list futures=None):
    """Build a batch of GETs. Raises ValueError for an empty or oversized key.

    Each future in `futures` receives its item if the read succeeds.
    """
    cdef Batch batch = Batch()
    cdef WriteBuffer out = WriteBuffer()
    cdef uint8_t* at
    cdef bytes key
    batch.opcode = Opcode.GET
    batch.keys = keys
    batch.factory = factory
    batch.futures = futures
    for key in keys:
        if not 0 < PyBytes_GET_SIZE(key) <= MAX_KEY_BYTES:
            raise ValueError(f"key length must be 1 to {MAX_KEY_BYTES} bytes, got {PyBytes_GET_SIZE(key)}")
        at = batch.add_frame(out, GET_HEADER_BYTES + PyBytes_GET_SIZE(key))
        at[0] = consistency
        at[1] = 0
        store_u16(at + 2, <uint16_t>PyBytes_GET_SIZE(key))
        memcpy(at + GET_HEADER_BYTES, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    return batch.finish(out, len(keys))


def dispatch_responses(FrameReader reader not None, list batches not None):
    """Pass each batch its responses, and return the other frames. Raises FrameTooLarge, like `FrameReader.frames`."""
    cdef Frame frame
    cdef Batch batch
    cdef list others = []
    while reader.next(&frame):
        for batch in batches:
            if batch.record_response(&frame):
                break
        else:
            others.append((
                frame.opcode, frame.flags, frame.code, frame.request_id,
                PyBytes_FromStringAndSize(<const char*>frame.body, frame.length)))
    reader.compact()
    return others
