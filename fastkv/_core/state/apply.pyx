"""The apply loop: what a committed entry does to the state. No clock, no randomness, no Python object an operation.

A command changes one key (`keyspace.pyx`), a range, or what a transaction says (`transaction.pyx`); or it grants, keeps and
ends leases (`leases.pyx`). The results that are handed on are laid out as `_core/state/result.pxd` says.

A command of a session, or with an idempotency key, is applied once however often it is in the log: `sessions` and
`idempotency` know the results of those that were.

The *state hash* is the sum of a digest of every key with its record, of every session and every lease, modulo 2^64. A
sum has no order, so it is kept up by subtracting what goes and adding what comes, and checkpoints, snapshots and
replays do not change it.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport CommandFlag, ENTRY_HEADER_BYTES, Kind, LeaseDeed, MAX_LEASES, RESULT_BYTES, Status
from fastkv._core.cursor cimport load_u32, load_u64
from fastkv._core.log.as_user cimport User, unwrap
from fastkv._core.log.command cimport is_idempotency_key, parse_command, parse_session, peek_key
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Argument, Command, Operation, has_key, logged_as
from fastkv._core.state.store_lookup cimport Finder
from fastkv._core.state.history cimport Cause, History
from fastkv._core.state.idempotency cimport KEY_IS_NEW, KEY_REUSED, KeyRecall
from fastkv._core.state.keyspace cimport Keys
from fastkv._core.state.lease_access cimport LeaseAccess
from fastkv._core.state.leases cimport EXPIRED_AT_ONCE, Due, Held, Lease, held_key
from fastkv._core.state.memtable cimport APPROACHED, Memtable, hash_of
from fastkv._core.state.record_cache cimport RecordCache
from fastkv._core.state.result cimport Result, write_result
from fastkv._core.state.sessions cimport FORGOTTEN, NEW, Recall, Session
from fastkv._core.state.state_hash cimport FINEST_STEP, HashPoints
from fastkv._core.state.transaction cimport Spent, delete_range, transact

from fastkv._core.state.store_lookup import WouldWait
from fastkv._core.state.keyspace import EmptyView
from fastkv._core.state.state_hash import load_sessions
from fastkv._core.state.read_view import TableView

cdef Py_ssize_t NO_LIMIT = <Py_ssize_t>1 << 62
cdef size_t NO_VALUE_LIMIT = 1 << 32      # limits hold at the door; what is committed is applied


class CorruptEntry(AssertionError):
    """A committed entry that cannot be read. The node has to stop."""


cdef class Table(Keys):
    """The whole state, over a store: `store_get(key)` finds what no memtable holds (a record, or None).

    `revision`, `key_count`, `state_hash` and `sessions` are those of the store at the start: the cluster's count of
    changes, live keys, the sum of the state's digests, which is equal on all nodes that have applied as much, and the
    (key, record) pairs of sessions, idempotency keys and leases. `store_view()` opens a view of the store, and
    `store_leased()` has the keys with a lease, as (key, lease field).
    """

    def __init__(
        self, store_get, uint64_t revision=0, uint64_t key_count=0, uint64_t state_hash=0, sessions=(), *,
        store_view=EmptyView, store_leased=tuple, store_peek=None, store_is_warm=None, size_t cache_bytes=0,
    ):
        self.store_get, self.store_view, self.store_leased = store_get, store_view, store_leased
        self.store_peek, self.store_is_warm = store_peek or store_get, store_is_warm
        self.finder = store_get if isinstance(store_get, Finder) else None
        self.cache_bytes = cache_bytes
        self.patient = True
        self.awaited = []
        self.told = WriteBuffer()
        self.expired_count = 0
        self.views = []
        self.newest_view = 0
        self.answer = WriteBuffer()
        self.restart(revision, key_count, state_hash, sessions)

    def restart(self, uint64_t revision, uint64_t key_count, uint64_t state_hash, sessions):
        """Begin anew with what the store has now. Views have to be closed before.

        ValueError where `sessions` are none.
        """
        if self.views:
            raise AssertionError(f"{len(self.views)} views are open")
        self.active = Memtable()
        self.flushing = None
        self.cache = RecordCache(self.cache_bytes)
        self.borrowed = None
        self.revision = revision
        self.key_count = key_count
        self.history = History(revision)
        self.beside_keys = load_sessions(sessions)
        self.sessions, self.keys, self.leases, self.rules, self.deletions = self.beside_keys
        self.lease_access = LeaseAccess(self.leases)
        if self.leases.time_ms:         # without it, nothing has ever had a lease
            self.leases.load_keys(self.store_leased())
        self.data_hash = 0
        self.data_hash = state_hash - self.hash_now()
        self.points = HashPoints()

    # -- reads other than of one key as it is ------------------------------------------------------------------------

    def get_as_of(self, bytes key not None, uint64_t revision):
        """(status, record) of a key as it was at a revision; the record is empty where the status is not OK."""
        if revision > self.revision:
            return Status.FUTURE_REVISION, b""
        if revision < self.history.compacted:
            return Status.COMPACTED, b""
        changed, record = self.history.before(key, revision)
        if not changed:
            record = self.get(key)
        return (Status.KEY_NOT_FOUND, b"") if record is None else (Status.OK, record)

    def read_steps(self, bytes steps not None, bint patient=True):
        """(status, answer) of a transaction that changes nothing. Who is not `patient` may get WouldWait."""
        cdef Result result = Result(0, NULL, 0, Status.OK, 0)
        self.patient, patient = patient, self.patient
        try:
            if transact(self, <const uint8_t*>PyBytes_AS_STRING(steps), PyBytes_GET_SIZE(steps), self.told, &result):
                raise AssertionError("a transaction that was to read only has changed something")
        finally:
            self.patient = patient
        return result.status, (<const char*>result.answer)[:result.answer_len] if result.answer_len else b""

    # -- applying ----------------------------------------------------------------------------------------------------

    def apply(
        self, EntryBatch batch not None, Py_ssize_t start, Py_ssize_t stop, uint64_t first_index,
        WriteBuffer results=None, bint patient=True,
    ):
        """Apply entries `start` to `stop - 1` of a committed batch; append a result for each where asked to.

        `first_index` is the log index of entry `start`. Answers the place behind the last entry that was applied:
        `stop`, or an earlier one where the answers are many bytes. Raises CorruptEntry where an entry cannot be read.

        Who is not `patient` gets an earlier one, too, where the next entry needs a record that is on the disk. Then
        `awaited` has its key, and those of the entries behind it that will have to wait as well.
        """
        cdef Result result
        cdef const uint8_t* at
        cdef Py_ssize_t answers = 0
        cdef uint64_t index = first_index
        cdef Py_ssize_t i = start
        if not 0 <= start <= stop <= batch.count:
            raise IndexError(f"no entries {start} to {stop} in a batch of {batch.count}")
        batch.index_entries()
        self.patient = patient
        try:
            for i in range(start, stop):
                if not (i - start) % APPROACHED:
                    self.approach_entries(batch, i, min(stop, i + APPROACHED))
                at = <const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i]
                result = Result(0, NULL, 0, Status.OK, 0)
                self.apply_entry(at[4], at + ENTRY_HEADER_BYTES, load_u32(at), index, &result)
                if not index % FINEST_STEP:
                    self.points.note(index, self.hash_now())
                index += 1
                if results is not None:
                    write_result(&result, results.extend(RESULT_BYTES + <Py_ssize_t>result.answer_len))
                    answers += result.answer_len
                    if answers >= ANSWERS_BYTES:
                        return i + 1
        except WouldWait as away:
            self.awaited.append(away.args[0])       # it may be of a transaction
            self.look_ahead_in(batch, i, min(stop, i + LOOKED_AHEAD))
            return i
        finally:
            self.patient = True
        return stop

    cdef int look_ahead_in(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1:
        """Note the keys of these entries whose records are on the disk. A transaction's come when it is its turn."""
        cdef const uint8_t* at
        cdef const uint8_t* key
        cdef Py_ssize_t i, key_len = 0
        for i in range(start, stop):
            at = <const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i]
            if logged_as(at[4]) != NULL and has_key(logged_as(at[4])):
                key = peek_key(at + ENTRY_HEADER_BYTES, load_u32(at), &key_len)
                if key != NULL:
                    self.look_ahead(key, key_len)
        return 0

    cdef int approach_entries(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1:
        cdef uint32_t[APPROACHED] hashes
        cdef const uint8_t* at
        cdef const uint8_t* key
        cdef Py_ssize_t i, key_len = 0
        cdef int count = 0
        for i in range(start, stop):
            at = <const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i]
            if logged_as(at[4]) == NULL or not has_key(logged_as(at[4])):
                continue
            key = peek_key(at + ENTRY_HEADER_BYTES, load_u32(at), &key_len)
            if key != NULL:
                hashes[count] = hash_of(key, key_len)
                count += 1
        if count > 1:
            self.approach(hashes, count)
        return 0

    cdef int apply_entry(
        self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, Result* result,
    ) except -1:
        cdef const Operation* operation = logged_as(kind)
        cdef Command command
        cdef uint32_t limit = 0
        cdef uint64_t number = 0
        cdef int wrapped, status = Status.OK
        cdef User sender
        cdef const User* user = NULL
        if kind == Kind.ENTRY_AS_USER:
            wrapped = unwrap(&body, &nbytes, &sender)
            if wrapped < 0:
                status = Status.INVALID_REQUEST
            else:
                operation, user = logged_as(wrapped), &sender
        if operation != NULL:
            status = parse_command(operation, body, nbytes, NO_VALUE_LIMIT, &command)
            if status == Status.OK:
                if command.flags & CommandFlag.WITH_SESSION:
                    return self.apply_once(operation, &command, user, index, result)
                return self.apply_command(operation, &command, user, index, result)
        elif kind == Kind.ENTRY_SESSION:
            status = parse_session(body, nbytes, &limit, &number)
            if status == Status.OK:
                result.revision = number or index
                return self.sessions.open(result.revision, index, limit)
        elif kind == Kind.ENTRY_TIME:
            limit = load_u32(body + 8) if nbytes == 12 else EXPIRED_AT_ONCE
            status = Status.OK if nbytes in (8, 12) and 0 < limit <= EXPIRED_AT_ONCE else Status.INVALID_REQUEST
            if status == Status.OK:
                self.apply_time(load_u64(body), limit)
        elif kind == Kind.ENTRY_RULES:
            status = Status.OK if nbytes >= 8 else Status.INVALID_REQUEST
            if status == Status.OK:
                self.rules.change(body, nbytes)
        if status != Status.OK:
            raise CorruptEntry(f"entry {index}, of kind {kind} and {nbytes} bytes, is committed and cannot be read")
        result.revision = self.revision
        return 0                    # a no-op, or what concerns consensus alone

    cdef int apply_once(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        """Apply a command of a session. If it has been applied before, its result is the first one."""
        cdef Session* session
        cdef Recall known
        if is_idempotency_key(command.client_id):
            return self.apply_keyed(operation, command, user, index, result)
        session = self.sessions.find(command.client_id)
        known = FORGOTTEN
        if session != NULL:
            known = self.sessions.recall(session, command.sequence, result)
            if known == NEW:
                self.apply_command(operation, command, user, index, result)
                self.sessions.remember(session, command.sequence, result)
            self.sessions.used(session, index)
        if known == FORGOTTEN:
            result.status = Status.SESSION_EXPIRED
        return 0

    cdef int apply_keyed(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        """Apply a command with an idempotency key, as `apply_once` does."""
        cdef KeyRecall known = self.keys.recall(command, result)
        if known == KEY_IS_NEW:
            self.apply_command(operation, command, user, index, result)
            self.keys.remember(command, index, result)
        elif known == KEY_REUSED:
            result.status = Status.INVALID_REQUEST
        return 0

    cdef int apply_command(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        cdef int changed
        if user != NULL and not self.lease_access.allows(user, operation, command):
            result.status, result.revision = Status.PERMISSION_DENIED, self.revision
            return 0
        if operation.decide != NULL:
            changed = self.carry_out(operation, command, result)
        elif operation.argument == Argument.STEPS:
            changed = transact(self, command.value, command.value_len, self.told, result)
        elif operation.argument == Argument.BOUND:
            changed = self.apply_range(command, result)
        else:
            changed = self.apply_lease(command.value, user.user_id if user != NULL else 0, index, result)
        return self.settle_entry(changed)

    cdef int apply_range(self, const Command* command, Result* result) except -1:
        cdef Spent spent = Spent(0, 0, False)
        result.status = delete_range(self, command.key, command.key_len, command.value, command.value_len, &spent)
        result.revision = self.revision + spent.changed
        if result.status == Status.OK:
            result.answer, result.answer_len = self.answer_number(spent.keys), 8
        return spent.changed

    cdef int apply_lease(self, const uint8_t* term, uint64_t owner, uint64_t index, Result* result) except -1:
        """Answers whether keys have ended with the lease."""
        cdef Lease* lease
        cdef bint any_keys, patient = self.patient
        result.revision = self.revision
        if term[0] == LeaseDeed.GRANT:
            if self.leases.count >= MAX_LEASES:
                result.status = Status.TOO_MANY_LEASES
                return 0
            self.leases.grant(index, load_u64(term + 16), self.leases.time_ms + load_u64(term + 16), owner)
            result.answer, result.answer_len = self.answer_number(index), 8
            return 0
        lease = self.leases.find(load_u64(term + 8))
        if lease == NULL:
            result.status = Status.LEASE_NOT_FOUND
            return 0
        if term[0] == LeaseDeed.KEEP_ALIVE:
            self.leases.keep_alive(lease)
            result.answer, result.answer_len = self.answer_number(lease.ttl_ms), 8
            return 0
        any_keys = lease.count > 0
        if not patient:
            self.need(self.leases.keys_of(lease))
        self.patient = True             # what is done in part cannot be begun again
        self.end_lease(lease, Cause.DELETED)
        self.patient = patient
        result.revision = self.revision + any_keys
        return any_keys

    cdef int end_lease(self, Lease* lease, Cause cause) except -1:
        cdef bytes key
        for key in self.leases.keys_of(lease):
            self.remove(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), cause)
        return self.leases.end(lease)

    cdef int apply_time(self, uint64_t time_ms, uint32_t most) except -1:
        """Set the cluster's time, and delete what is due by then.

        If that is more than `most` keys, the next entries delete the rest, so that other commands have their turn.
        """
        cdef Due* due
        cdef Held* held
        cdef Py_ssize_t ended = 0
        cdef bint patient = self.patient
        if not patient:
            self.need(self.leases.keys_due(time_ms, most))
        self.patient = True             # what is done in part cannot be begun again
        self.leases.set_time(time_ms)
        due = self.leases.first_due()
        while due != NULL and due.deadline <= self.leases.time_ms and ended < most:
            if due.is_lease:
                ended += (<Lease*>due).count
                self.end_lease(<Lease*>due, Cause.EXPIRED)
            else:
                held = <Held*>due
                self.remove(held_key(held), held.key_len, Cause.EXPIRED)
                ended += 1
            due = self.leases.first_due()
        self.patient = patient
        self.expired_count += ended
        return self.settle_entry(ended > 0)

    cdef const uint8_t* answer_number(self, uint64_t number) except NULL:
        self.answer.clear()
        self.answer.put_u64(number)
        return self.answer.data

    cdef uint64_t hash_now(self) noexcept nogil:
        return (
            self.data_hash + self.sessions.digest + self.keys.digest + self.leases.digest + self.rules.digest
            + self.deletions.digest)

    @property
    def state_hash(self):
        """The sum of the digests of everything in the state, modulo 2^64."""
        return self.hash_now()

    def hash_points(self):
        """(index, state hash) after some of the entries applied here, oldest first: see `state_hash.HashPoints`."""
        return self.points.listed()

    # -- generations -------------------------------------------------------------------------------------------------

    @property
    def active_bytes(self):
        """Memory of the memtable that grows."""
        return self.active.nbytes

    @property
    def active_count(self):
        """Keys changed since the last rotation."""
        return self.active.count

    @property
    def is_flushing(self):
        """Whether a checkpoint is under way, or the cache has not taken over all of the last one."""
        return self.flushing is not None

    def rotate(self):
        """Freeze the active memtable, to be written to the store; a new one takes its place."""
        if self.flushing is not None and not self.is_stored:
            raise AssertionError("one checkpoint at a time")
        self.settle(NO_LIMIT)
        self.flushing, self.is_stored = self.active, False
        self.active = Memtable()
        return self.flushing

    def take_session_changes(self):
        """(key, record or None) of what is kept beside the keys, and has changed since the last time.

        They go with the memtable that is frozen at the same moment.
        """
        return [change for part in self.beside_keys for change in part.take_changes()]

    def session_records(self):
        """(key, record) of all that is kept beside the keys."""
        return [record for part in self.beside_keys for record in part.records()]

    @property
    def session_count(self):
        """How many sessions are open."""
        return self.sessions.count

    def flushed(self):
        """Note that the store has what was frozen. That stays until the cache has it, too: see `settle`."""
        if self.flushing is None or self.is_stored:
            raise AssertionError("no checkpoint is under way")
        self.is_stored, self.settled = True, self.flushing.first()
        if not self.cache.most_slabs:
            self.flushing = None

    def settle(self, Py_ssize_t most):
        """Let the cache take over some keys of what was flushed, about so many: all at once would take long."""
        if self.flushing is None or not self.is_stored:
            return
        self.cache.take_over(&self.settled, most)
        if self.settled.leaf == NULL:
            self.flushing = None

    def view(self, store_view):
        """The state as it is now, for as long as the view is open. `store_view` is the store's, taken now."""
        self.views.append(self.revision)
        self.newest_view = max(self.views)
        return TableView(self.active, self.flushing, store_view, self.revision, self.view_closed)

    def renew(self, view):
        """Let an open view show the present state. What it showed before can still be asked for.

        It has to be of the memtable that is written now: no `rotate` since it was taken.
        """
        self.views.remove(view.revision)
        self.views.append(self.revision)
        self.newest_view = max(self.views)
        view.revision = self.revision

    def view_closed(self, uint64_t revision):
        """Forget a view at `revision`. The view calls this when it is closed."""
        self.views.remove(revision)
        self.newest_view = max(self.views) if self.views else 0
