"""Reads that are served individually: read-only transactions and historical reads.

They wait for the same ReadIndex round as the point reads of their event-loop iteration.
"""

from functools import partial

from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.codes cimport Opcode, Status
from fastkv._core.cursor cimport store_u64
from fastkv._core.frontend.replies cimport Sink, describe_refusal, refuse_foreign
from fastkv._core.frontend.request_metrics cimport read_clock
from fastkv._core.internal_key cimport Key
from fastkv._core.state.apply cimport Table
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.unix_time cimport copy_shifted

from fastkv._core.frontend.replies import status_message
from fastkv._core.internal_key import internal_key
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock
from fastkv._core.state.transaction import read_txn


cdef class UnbatchedRead:
    """A read-only transaction, or a read of one key at `revision`. `body` is the encoded steps or the key."""

    def __init__(
        self, Table table not None, Sink sink not None, uint64_t request_id, uint8_t opcode, bytes body not None,
        uint64_t revision, uint8_t db=0,
    ):
        self.table, self.sink, self.request_id, self.opcode = table, sink, request_id, opcode
        self.body, self.revision, self.db = body, revision, db
        self.received_us = sink.stats.counts.now_us

    def serve(self, bint blocking=False):
        """Reply from the current state. Unless `blocking`, retry after fetching a record that is on disk."""
        if getattr(self.sink, "congested", False):      # only connections have this attribute
            self.fail(Status.OVERLOADED)
            return
        if self.table.needs_pause or self.table.is_applying:
            self.table.defer(None, partial(self.serve, blocking), self.fail)
            return
        if self.opcode == Opcode.GET and self.table.slots is not None and refuse_foreign(
                self.table.slots, Key(self.body, len(self.body)), self.sink, self.request_id, self.received_us):
            return
        if self.opcode == Opcode.GET and self.revision < self.table.history.compacted:
            self.table.find_stored(internal_key(self.db, self.body), self.revision, self.serve_at, self.reply)
            return
        self.table.blocking = blocking
        try:
            if self.opcode == Opcode.GET:
                result = self.table.get_as_of(internal_key(self.db, self.body), self.revision)
            else:
                may_restart = self.table.read_later is not None
                status, payload = read_txn(self.table, self.body, blocking, self.db, may_restart)
                result = status, self.table.revision, payload
        except WouldBlock as cold:
            self.table.defer(cold.args[0], partial(self.serve, True), self.fail)
            return
        except TooLong:
            self.table.read_later(self.execute_long, self.reply, self.fail)
            return
        finally:
            self.table.blocking = True
        self.reply(result)

    def serve_at(self, uint64_t revision):
        """Continue at a later revision, up to which the key has not changed."""
        self.revision = revision
        self.serve()

    def execute_long(self, Keyspace frozen not None):
        """Execute the transaction, and return the argument for `reply`."""
        status, payload = read_txn(frozen, self.body, True, self.db)
        return status, frozen.revision, payload

    def reply(self, tuple result not None):
        """Reply with (status, revision, payload)."""
        cdef uint8_t[8] head
        cdef uint16_t status = result[0]
        cdef bytes payload = result[2]
        if self.opcode == Opcode.GET and status == Status.OK and self.table.leases.offset_ms:
            payload = copy_shifted(payload, len(payload), self.table.leases.offset_ms)
        store_u64(head, result[1])
        read_clock(&self.sink.stats.counts)
        if status == Status.OK or status == Status.KEY_NOT_FOUND:
            self.sink.write_reply(
                self.request_id, self.opcode, status, 0, self.received_us, head, 0 if self.opcode == Opcode.GET else 8,
                payload, len(payload))
        elif status == Status.COMPACTED or status == Status.FUTURE_REVISION:
            self.sink.write_reply(self.request_id, self.opcode, status, 0, self.received_us, head, 8, NULL, 0)
        else:
            self.fail(status, describe_refusal(payload, len(payload)))

    def fail(self, uint16_t status, bytes text not None=b""):
        """Reply with an error."""
        text = text or status_message(status)
        read_clock(&self.sink.stats.counts)
        self.sink.write_reply(self.request_id, self.opcode, status, 0, self.received_us, NULL, 0, text, len(text))
