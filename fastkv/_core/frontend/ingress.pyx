"""A node's entry point for requests: it batches everything that arrives during one event-loop iteration.

Writes are appended to the open *proposal batch*, already in the log's encoding. Linearizable reads join the open *read
batch*, which is served by one ReadIndex round. Reads that a leader lease may serve have their own batch, and share that
round if there is no lease.

The first request of an iteration wakes the node. When the node runs, it takes the batches, and later requests open new
ones. This is group commit without a timer and without an allocation per operation.

A full proposal batch waits in a `WriteQueue`.
"""

from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    CommandFlag, Consistency, DEFAULT_DATABASES, FrameFlag, KEPT_TYPE_MIN_VERSION, Kind, MAX_KEY_BYTES, OLD_VALUE_BYTES,
    OPEN_SESSION, Opcode, SESSION_ENTRY_BYTES, SESSION_WITH_ID_BYTES, ScanFlag, Status,
)
from fastkv._core.cursor cimport load_u16, load_u64, store_u32, store_u64
from fastkv._core.frontend.acl cimport Denial
from fastkv._core.frontend.denials cimport command_denied
from fastkv._core.frontend.read_batch cimport LARGE_RECORD_BYTES, ReadBatch
from fastkv._core.frontend.replies cimport Sink, Waiters, refuse_foreign
from fastkv._core.frontend.unbatched_reads cimport UnbatchedRead
from fastkv._core.frontend.write_queue cimport WriteQueue
from fastkv._core.internal_key cimport Key, to_user
from fastkv._core.limits cimport Limit, refusal, rewritten_bytes
from fastkv._core.log.command cimport (
    KEEP_FLAGS, command_bytes, has_client_key, init_command, node_flags, replaces_type, write_command,
)
from fastkv._core.log.entry cimport BatchBuilder
from fastkv._core.log.txn_codec cimport (
    Requirements, check_request, complete_command, is_keep_alive, longest_value, step_limit,
)
from fastkv._core.operations cimport Argument, Command, Operation, max_argument_bytes, operation_by_opcode
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.apply cimport Table
from fastkv._core.unix_time cimport copy_shifted, needs_shift

from fastkv._core.frontend.denials import read_denied
from fastkv._core.frontend.replies import status_message
from fastkv._core.state.store.store_lookup import WouldBlock

cdef enum:
    GET_HEADER_BYTES = 4
    STALE_PREFIX_BYTES = 16
    SESSION_LIMIT = 4096
    SESSION_NUMBER_BITS = 63        # bit 63 marks an idempotency key

cdef uint32_t AGE_UNKNOWN = 0xFFFFFFFF


cdef class WriteBatch:
    """Writes that are proposed together."""

    def __cinit__(self):
        self.entries = BatchBuilder()
        self.waiters = Waiters()

    cdef object take_entries(self):
        self.waiters.entries = self.entries.take()
        return self.waiters.entries

    cdef WriteBatch split_off(self):
        cdef WriteBatch other = WriteBatch()
        other.entries, self.entries = self.entries, other.entries
        other.waiters, self.waiters = self.waiters, other.waiters
        return other


cdef class Ingress:
    """Batches requests and calls `on_wake` once per event-loop iteration to wake the node.

    `value_limit_bytes` bounds one value. `open_limit_bytes` bounds each proposal batch and the keys of each read batch.
    Full proposal batches are queued until they reach `queue_limit_bytes`. Further requests fail with OVERLOADED.
    ingress.pxd describes the three functions at the end.
    """

    def __init__(
        self, Table table not None, on_wake, *, Py_ssize_t value_limit_bytes, Py_ssize_t open_limit_bytes,
        Py_ssize_t queue_limit_bytes, clock, random_bits, postpone,
    ):
        self.table = table
        self.on_wake = on_wake
        self.writes = WriteBatch()
        self.queue = WriteQueue(queue_limit_bytes)
        self.keep_alives = WriteBatch()
        self.reads = ReadBatch()
        self.lease_reads = ReadBatch()
        self.awake = False
        self.value_limit_bytes = value_limit_bytes
        self.open_limit_bytes = open_limit_bytes
        self.growth_limit_bytes = PY_SSIZE_T_MAX
        self.protocol_version = 0xFF      # every feature, unless the node says otherwise
        self.databases = DEFAULT_DATABASES
        self.session_limit = SESSION_LIMIT
        self.refuse_writes = Status.OK
        self.refuse_reads = Status.OK
        self.age_ms = 0
        self.age_measured_ns = 0
        self.clock, self.random_bits, self.postpone = clock, random_bits, postpone

    cdef int wake(self) except -1:
        if not self.awake:
            self.awake = True
            self.on_wake()
        return 0

    cdef int wake_for(self, WriteBatch batch) except -1:
        if batch is self.writes and batch.entries.buffer.length < self.wake_from_bytes:
            return 0
        return self.wake()

    cdef int reject(self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t status) except -1:
        return self.reject_with(sink, request_id, opcode, status, status_message(status))

    cdef int reject_with(self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t status, bytes text) except -1:
        sink.write_reply(
            request_id, opcode, status, 0, sink.stats.counts.now_us, NULL, 0, <const uint8_t*><char*>text, len(text))
        return self.wake()      # so that the node flushes the reply at the end of this iteration

    cdef int deny_read(
        self, Sink sink, uint64_t request_id, uint8_t db, const uint8_t* key, Py_ssize_t key_bytes,
    ) except -1:
        cdef bytes name = (<const char*>key)[:key_bytes]
        text = read_denied(sink.caller, name, name + b"\0", db)
        return self.reject_with(sink, request_id, Opcode.GET, Status.PERMISSION_DENIED, text)

    cdef int write(
        self, Sink sink, uint64_t request_id, const Operation* operation, uint8_t db, const uint8_t* body,
        Py_ssize_t nbytes, bint confirmed=False,
    ) except -1:
        """Validate and propose a command. `confirmed` means it has waited for a read round, so the state is current."""
        cdef Command command
        cdef Requirements needs
        cdef int64_t max_steps = step_limit(self.table.limits.memory_bytes) if operation.opcode == Opcode.TXN else 0
        cdef int status = check_request(
            operation, body, nbytes, db, self.value_limit_bytes, max_steps, &command, &needs)
        cdef WriteBatch batch
        cdef uint8_t* entry
        cdef Denial denial
        cdef int64_t disk_bytes
        if status == Status.OK and needs.last_db >= self.databases:
            status = Status.INVALID_DATABASE
        if status == Status.VALUE_TOO_LARGE:
            return refuse_value(self, sink, request_id, operation, body, nbytes)
        if status != Status.OK:
            return self.reject(sink, request_id, operation.opcode, status)
        if needs.log and nbytes > entry_limit_bytes(self):
            return refuse_entry(self, sink, request_id, operation.opcode, nbytes)
        disk_bytes = rewritten_bytes(needs.writes, self.table.store_bytes()) if needs.writes else 0
        if 0 < self.table.disk_room_bytes < disk_bytes:
            text = refusal(Limit.DISK_SPACE, disk_bytes, self.table.disk_room_bytes)
            return self.reject_with(sink, request_id, operation.opcode, Status.TRANSACTION_TOO_LARGE, text)
        if sink.grants is not None and not sink.grants.allow(operation, &command, &denial):
            text = command_denied(sink.caller, operation, &command, &denial)
            return self.reject_with(sink, request_id, operation.opcode, Status.PERMISSION_DENIED, text)
        if not needs.log:
            return self.read_unbatched(
                sink, request_id, operation.opcode, db, (<char*>command.value)[:command.value_len], 0)
        if not confirmed and awaits_version(self, needs.replaces_type, nbytes):
            return write_when_confirmed(self, sink, request_id, operation, db, (<char*>body)[:nbytes])
        if needs.replaces_type and self.protocol_version < KEPT_TYPE_MIN_VERSION:
            return self.reject(sink, request_id, operation.opcode, Status.UNSUPPORTED)
        if needs.space and self.writes.entries.buffer.length >= self.growth_limit_bytes:
            return refuse_growth(self, sink, request_id, operation.opcode)
        batch = self.keep_alives if self.separates_keep_alives and is_keep_alive(operation, &command) else self.writes
        if needs.lease and sink.grants is not None:
            entry = propose_as_user(self, batch, sink, request_id, operation, nbytes)
        else:
            entry = self.propose(batch, sink, request_id, operation.opcode, operation.kind, nbytes)
        if entry == NULL:
            return 0
        memcpy(entry, body, nbytes)
        entry[3] = command.db
        entry[2] |= node_flags(operation.kind)
        complete_command(operation, &command, entry + nbytes, append_limit_bytes(self))
        batch.entries.needs_time = batch.entries.needs_time or needs.time
        return self.wake_for(batch)

    def submit(
        self, Sink sink not None, uint64_t request_id, uint8_t opcode, bytes key not None, bytes value not None=b"", *,
        compare=None, lease=None, session=None, uint8_t db=0, uint8_t flags=0,
    ):
        """Submit a command from inside the process, as the HTTP API does.

        `opcode` selects the operation; the other arguments are those of `encode_command`. Raises ValueError if they do
        not form a command. Any other error is sent to `sink`.
        """
        cdef const Operation* operation = operation_by_opcode(opcode)
        cdef Command command
        init_command(&command, operation, key, value, compare, lease, session)
        command.db = db
        command.flags |= flags
        self.write_parsed(sink, request_id, operation, &command)

    cdef int write_parsed(
        self, Sink sink, uint64_t request_id, const Operation* operation, const Command* command,
    ) except -1:
        cdef Py_ssize_t nbytes = command_bytes(command)
        cdef WriteBatch batch = self.writes
        cdef WriteBuffer body
        cdef uint8_t* entry
        if command.flags & (<int>CommandFlag.WITH_LEASE | <int>KEEP_FLAGS) or operation.decide == NULL or (
                sink.grants is not None or awaits_version(self, replaces_type(command), nbytes)):
            body = WriteBuffer()        # needs full validation, so encode it and use the connections' path
            write_command(command, body.extend(nbytes))
            body.data[3] = 0
            return self.write(sink, request_id, operation, command.db, body.data, body.length)
        if command.db >= self.databases:
            return self.reject(sink, request_id, operation.opcode, Status.INVALID_DATABASE)
        if command.value_len > max_argument_bytes(operation, self.value_limit_bytes):
            text = refusal(Limit.VALUE_SIZE, command.value_len, self.value_limit_bytes)
            return self.reject_with(sink, request_id, operation.opcode, Status.VALUE_TOO_LARGE, text)
        if nbytes > entry_limit_bytes(self):
            return refuse_entry(self, sink, request_id, operation.opcode, nbytes)
        if operation.argument != Argument.NOTHING and self.writes.entries.buffer.length >= self.growth_limit_bytes:
            return refuse_growth(self, sink, request_id, operation.opcode)
        entry = self.propose(batch, sink, request_id, operation.opcode, operation.kind, nbytes)
        if entry == NULL:
            return 0
        write_command(command, entry)
        complete_command(operation, command, entry + nbytes, append_limit_bytes(self))
        batch.entries.needs_time = batch.entries.needs_time or has_client_key(command)
        return self.wake_for(batch)

    def get(
        self, Sink sink not None, uint64_t request_id, const uint8_t[::1] key not None, uint8_t consistency,
        uint8_t db=0,
    ):
        """Read one key for a caller inside the process."""
        self.read_key(sink, request_id, consistency, db, &key[0] if key.shape[0] else NULL, key.shape[0])

    def get_as_of(self, Sink sink not None, uint64_t request_id, bytes key not None, uint64_t revision, uint8_t db=0):
        """Read one key at a past revision."""
        if db >= self.databases:
            self.reject(sink, request_id, Opcode.GET, Status.INVALID_DATABASE)
        elif sink.grants is not None and not sink.grants.may_read(db, <const uint8_t*><char*>key, len(key)):
            self.deny_read(sink, request_id, db, <const uint8_t*><char*>key, len(key))
        elif 0 < len(key) <= MAX_KEY_BYTES:
            self.read_unbatched(sink, request_id, Opcode.GET, db, key, revision)
        else:
            self.reject(sink, request_id, Opcode.GET, Status.KEY_TOO_LARGE if key else Status.INVALID_KEY)

    cdef int open_session(self, Sink sink, uint64_t request_id, const uint8_t* body, Py_ssize_t nbytes) except -1:
        cdef uint8_t[SESSION_WITH_ID_BYTES] entry
        cdef uint8_t* proposed
        memset(entry, 0, SESSION_ENTRY_BYTES)
        entry[0] = OPEN_SESSION
        if nbytes != SESSION_ENTRY_BYTES or memcmp(body, entry, SESSION_ENTRY_BYTES):
            return self.reject(sink, request_id, Opcode.SESSION, Status.INVALID_REQUEST)
        # This node's limit goes into the log, so that all nodes apply the entry identically.
        store_u32(entry + 4, self.session_limit)
        store_u64(entry + SESSION_ENTRY_BYTES, self.random_bits(SESSION_NUMBER_BITS) or 1)
        proposed = self.propose(self.writes, sink, request_id, Opcode.SESSION, Kind.ENTRY_SESSION, sizeof(entry))
        if proposed == NULL:
            return 0
        memcpy(proposed, entry, sizeof(entry))
        return self.wake()

    cdef int read_unbatched(
        self, Sink sink, uint64_t request_id, uint8_t opcode, uint8_t db, bytes body, uint64_t revision,
    ) except -1:
        """Queue a read that is not a point read for the next read round; see `unbatched_reads.pyx`."""
        cdef UnbatchedRead read
        if self.refuse_reads != Status.OK:
            return self.reject(sink, request_id, opcode, self.refuse_reads)
        read = UnbatchedRead(self.table, sink, request_id, opcode, body, revision, db)
        self.reads.tasks.append((read.serve, read.fail))
        return self.wake()

    cdef int queue_open_batch(self) except -1:
        """Move the open batch's writes to the queue. The batch stays open, because the caller adds to it next."""
        cdef WriteBatch full = self.writes.split_off()
        self.queue.push(full, full.waiters, full.entries.buffer.length)
        return self.wake()

    cdef uint8_t* propose(
        self, WriteBatch batch, Sink sink, uint64_t request_id, uint8_t opcode, uint8_t kind, Py_ssize_t nbytes,
    ) except? NULL:
        """Add an entry to an open batch. Returns the space for its body, or NULL if the request was rejected."""
        cdef uint8_t* entry
        cdef uint16_t status = self.refuse_writes
        if status == Status.OK and batch.entries.buffer.length + nbytes > self.open_limit_bytes and batch.entries.count:
            if batch is self.writes and self.queue.has_room():
                self.queue_open_batch()
            else:
                status = Status.OVERLOADED
        if status != Status.OK:
            self.reject(sink, request_id, opcode, status)
            return NULL
        entry = batch.entries.reserve_entry(kind, nbytes)
        batch.waiters.add(sink, request_id, opcode, sink.stats.counts.now_us)
        return entry

    cdef int read(self, Sink sink, uint64_t request_id, uint8_t db, const uint8_t* body, Py_ssize_t nbytes) except -1:
        cdef Py_ssize_t key_bytes = load_u16(body + 2) if nbytes >= GET_HEADER_BYTES else 0
        if nbytes == GET_HEADER_BYTES + key_bytes + 8 and body[1] == ScanFlag.AS_OF and not body[0] and (
                0 < key_bytes <= MAX_KEY_BYTES):
            body += GET_HEADER_BYTES
            self.get_as_of(sink, request_id, (<char*>body)[:key_bytes], load_u64(body + key_bytes), db)
            return 0
        if nbytes < GET_HEADER_BYTES or body[1] != 0 or nbytes != GET_HEADER_BYTES + key_bytes:
            return self.reject(sink, request_id, Opcode.GET, Status.INVALID_REQUEST)
        return self.read_key(sink, request_id, body[0], db, body + GET_HEADER_BYTES, nbytes - GET_HEADER_BYTES)

    cdef int read_key(
        self, Sink sink, uint64_t request_id, uint8_t consistency, uint8_t db, const uint8_t* key, Py_ssize_t key_bytes,
    ) except -1:
        cdef ReadBatch batch
        cdef Key internal
        cdef uint16_t status = self.refuse_reads
        if consistency > Consistency.STALE_READ:
            status = Status.INVALID_REQUEST
        elif key_bytes == 0:
            status = Status.INVALID_KEY
        elif key_bytes > MAX_KEY_BYTES:
            status = Status.KEY_TOO_LARGE
        elif db >= self.databases:
            status = Status.INVALID_DATABASE
        elif sink.grants is not None and not sink.grants.may_read(db, key, key_bytes):
            return self.deny_read(sink, request_id, db, key, key_bytes)
        if status != Status.OK:
            return self.reject(sink, request_id, Opcode.GET, status)
        internal = self.table.internal(db, key, key_bytes)
        if self.table.read_keys is not None:
            self.table.read_keys.add(internal)
        if consistency == Consistency.STALE_READ:
            return read_stale(self, sink, request_id, internal.at, internal.nbytes)
        batch = self.lease_reads if consistency == Consistency.LEASE_READ else self.reads
        if batch.waiters.count and batch.keys.length + 2 + internal.nbytes > self.open_limit_bytes:
            return self.reject(sink, request_id, Opcode.GET, Status.OVERLOADED)
        batch.keys.put_u16(<uint16_t>internal.nbytes)
        batch.keys.put(internal.at, internal.nbytes)
        batch.waiters.add(sink, request_id, Opcode.GET, sink.stats.counts.now_us)
        return self.wake()

    cdef int64_t age_now(self) except -1:
        """Return the age of the state in milliseconds.

        This reads the clock because, after the process was paused, a stale read is served before the node runs again.
        """
        cdef int64_t passed_ns
        if self.age_ms == AGE_UNKNOWN:
            return self.age_ms
        passed_ns = max(0, <int64_t>self.clock() - self.age_measured_ns)
        return min(<int64_t>self.age_ms + passed_ns // 1_000_000, <int64_t>AGE_UNKNOWN - 1)

    cdef int reply_stale(self, Sink sink, uint64_t request_id, const uint8_t* key, Py_ssize_t key_bytes) except -1:
        cdef uint8_t[STALE_PREFIX_BYTES] prefix
        cdef bytes shifted
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t record_bytes = 0
        cdef uint16_t status = Status.OK
        if self.table.slots is not None and refuse_foreign(
                self.table.slots, to_user(key, key_bytes), sink, request_id, sink.stats.counts.now_us):
            return self.wake()
        store_u64(prefix, self.table.applied_index)
        store_u32(prefix + 8, <uint32_t>self.age_now())
        store_u32(prefix + 12, 0)
        if not self.table.lookup(key, key_bytes, &record, &record_bytes):
            status = Status.KEY_NOT_FOUND
            record_bytes = 0
        if record_bytes > LARGE_RECORD_BYTES and (later := self.postpone(record_bytes)) is not None:
            return postpone_stale(self, later, sink, request_id, (<const char*>key)[:key_bytes])
        if record_bytes and needs_shift(record, self.table.leases.offset_ms):
            shifted = copy_shifted(record, record_bytes, self.table.leases.offset_ms)
            record = shifted
        sink.write_reply(
            request_id, Opcode.GET, status, FrameFlag.STALE, sink.stats.counts.now_us,
            prefix, STALE_PREFIX_BYTES, record, visible_bytes(record, record_bytes))
        return self.wake()      # so that the node flushes the reply at the end of this iteration

    cdef bint try_submit(
        self, Sink sink, uint64_t request_id, uint8_t opcode, uint16_t db, const uint8_t* body, Py_ssize_t nbytes,
    ) except -1:
        cdef const Operation* operation
        if db >= self.databases:
            self.reject(sink, request_id, opcode, Status.INVALID_DATABASE)
            return True
        if opcode == Opcode.GET:
            self.read(sink, request_id, <uint8_t>db, body, nbytes)
            return True
        operation = operation_by_opcode(opcode)
        if operation != NULL and opcode != Opcode.ADVANCE_REVISION:     # only the node itself may submit that
            self.write(sink, request_id, operation, <uint8_t>db, body, nbytes)
        elif opcode == Opcode.SESSION:
            self.open_session(sink, request_id, body, nbytes)
        else:
            return False
        return True

    def submit_frame(
        self, Sink sink not None, uint64_t request_id, uint8_t opcode, const uint8_t[::1] body not None, uint16_t db=0,
    ):
        """Submit a request from its frame body, as a connection does. Raises ValueError for an unsupported opcode."""
        if not self.try_submit(sink, request_id, opcode, db, &body[0] if body.shape[0] else NULL, body.shape[0]):
            raise ValueError(f"unsupported opcode {opcode:#x}: expected GET, SESSION or a write operation")

    def add_read_task(self, serve, fail):
        """Queue a read other than a point read: call `serve()` once the state is confirmed, or `fail(status)`."""
        self.reads.tasks.append((serve, fail))
        self.wake()

    def request_wake(self):
        """Make the node run at the end of this event-loop iteration, and look for background work."""
        self.has_other_work = True
        self.wake()

    @property
    def writes_bytes(self):
        """The size of the open proposal batch and the queued ones."""
        return self.queue.nbytes + self.writes.entries.buffer.length

    def take_writes(self):
        """Return the oldest proposal batch and its waiters, or None. Wake the node again if another batch remains."""
        cdef WriteBatch batch = self.writes
        if self.queue.nbytes:
            batch = self.queue.pop()
            self.wake()
        elif batch.entries.count:
            self.writes = WriteBatch()
        else:
            return None
        return batch.take_entries(), batch.waiters

    def refuse_open_writes(self, uint16_t status):
        """Fail the writes that the node has not taken yet."""
        cdef tuple open_waiters = (self.writes.waiters, self.keep_alives.waiters)
        self.writes, self.keep_alives = WriteBatch(), WriteBatch()
        self.queue.refuse(status, open_waiters)

    def take_keep_alives(self):
        """Like `take_writes`, for the separated keep-alives."""
        cdef WriteBatch batch = self.keep_alives
        if not batch.entries.count:
            return None
        self.keep_alives = WriteBatch()
        return batch.take_entries(), batch.waiters

    @property
    def reads_waiting(self):
        """The number of reads in both open batches."""
        return len(self.reads) + len(self.lease_reads)

    def take_reads(self):
        """Remove and return all open reads, including lease reads; None if there are none."""
        if len(self.lease_reads):
            self.reads.merge(self.lease_reads)
            self.lease_reads = ReadBatch()
        return self.take_unleased_reads()

    def take_unleased_reads(self):
        """Remove and return the open reads that need a ReadIndex round; None if there are none."""
        cdef ReadBatch batch = self.reads
        if not len(batch):
            return None
        self.reads = ReadBatch()
        return batch

    def take_lease_reads(self):
        """Remove and return the open reads that a leader lease may serve; None if there are none."""
        cdef ReadBatch batch = self.lease_reads
        if not len(batch):
            return None
        self.lease_reads = ReadBatch()
        return batch

    cpdef reset_wake(self):
        """Record that the node is starting to run, so that the next request wakes it again."""
        self.awake = self.has_other_work = False


cdef inline bint awaits_version(Ingress ingress, bint replaces, Py_ssize_t nbytes) noexcept:
    """Return whether a write depends on a version or on limits that this node may not have applied yet."""
    if replaces and ingress.protocol_version < KEPT_TYPE_MIN_VERSION:
        return True
    return nbytes > OLD_VALUE_BYTES and not ingress.protocol_version


cdef inline Py_ssize_t entry_limit_bytes(Ingress ingress) noexcept:
    """Return the size of the largest entry. Until there are agreed limits, `awaits_version` holds back large ones."""
    return ingress.table.limits.entry_bytes if ingress.table.limits.is_agreed else PY_SSIZE_T_MAX


cdef inline Py_ssize_t append_limit_bytes(Ingress ingress) noexcept:
    """Return the size to which an append may grow a value."""
    return min(ingress.value_limit_bytes, entry_limit_bytes(ingress))


cdef int refuse_entry(Ingress ingress, Sink sink, uint64_t request_id, uint8_t opcode, Py_ssize_t nbytes) except -1:
    text = refusal(Limit.ENTRY_SIZE, nbytes, entry_limit_bytes(ingress))
    cdef uint16_t status = Status.TRANSACTION_TOO_LARGE if opcode == Opcode.TXN else Status.VALUE_TOO_LARGE
    return ingress.reject_with(sink, request_id, opcode, status, text)


cdef int refuse_value(
    Ingress ingress, Sink sink, uint64_t request_id, const Operation* operation, const uint8_t* body, Py_ssize_t nbytes,
) except -1:
    text = refusal(Limit.VALUE_SIZE, longest_value(operation, body, nbytes), ingress.value_limit_bytes)
    return ingress.reject_with(sink, request_id, operation.opcode, Status.VALUE_TOO_LARGE, text)


cdef int refuse_growth(Ingress ingress, Sink sink, uint64_t request_id, uint8_t opcode) except -1:
    cdef uint16_t status = Status.OVERLOADED if ingress.growth_limit_bytes else Status.NO_SPACE
    return ingress.reject(sink, request_id, opcode, ingress.refuse_writes or status)


cdef uint8_t* propose_as_user(
    Ingress ingress, WriteBatch batch, Sink sink, uint64_t request_id, const Operation* operation, Py_ssize_t nbytes,
) except? NULL:
    """Propose an ENTRY_AS_USER. Returns the space for its command, or NULL if the request was rejected."""
    cdef bytes user = sink.grants.user
    cdef Py_ssize_t user_bytes = len(user)
    cdef uint8_t* entry = ingress.propose(
        batch, sink, request_id, operation.opcode, Kind.ENTRY_AS_USER, user_bytes + 1 + nbytes)
    if entry == NULL:
        return NULL
    memcpy(entry, <char*>user, user_bytes)
    entry[user_bytes] = operation.kind
    return entry + user_bytes + 1


cdef int write_when_confirmed(
    Ingress ingress, Sink sink, uint64_t request_id, const Operation* operation, uint8_t db, bytes body,
) except -1:
    """Check and propose a command once this node has applied every write that was acknowledged before it."""
    def serve():
        ingress.write(sink, request_id, operation, db, <const uint8_t*><char*>body, len(body), True)

    def fail(status):
        ingress.reject(sink, request_id, operation.opcode, Status.NO_LEADER if status == Status.TIMEOUT else status)

    if ingress.refuse_reads != Status.OK:
        fail(ingress.refuse_reads)
    else:
        ingress.add_read_task(serve, fail)
    return 0


cdef int read_stale(
    Ingress ingress, Sink sink, uint64_t request_id, const uint8_t* key, Py_ssize_t key_bytes,
) except -1:
    """Serve a stale read immediately, or after a disk read if its record is not in memory."""
    cdef bint blocking = ingress.table.blocking
    ingress.table.blocking = False
    try:
        return ingress.reply_stale(sink, request_id, key, key_bytes)
    except WouldBlock as cold:
        return defer_stale(ingress, sink, request_id, cold.args[0])
    finally:
        ingress.table.blocking = blocking


cdef int postpone_stale(Ingress ingress, ReadBatch later, Sink sink, uint64_t request_id, bytes key) except -1:
    def serve():
        read_stale(ingress, sink, request_id, <const uint8_t*><char*>key, len(key))

    def fail(status):
        ingress.reject(sink, request_id, Opcode.GET, status)

    later.tasks.append((serve, fail))
    return ingress.wake()       # an idle node does not tick


cdef int defer_stale(Ingress ingress, Sink sink, uint64_t request_id, bytes key) except -1:
    def serve():
        ingress.reply_stale(sink, request_id, <const uint8_t*><char*>key, len(key))

    def fail(status):
        ingress.reject(sink, request_id, Opcode.GET, status)

    ingress.table.defer(key, serve, fail)
    return 0
