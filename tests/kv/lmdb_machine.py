"""A state machine on LMDB, and entries for it."""

import struct

from fastkv._core.codes import CommandFlag, Kind, Opcode, Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv.raft import Membership
from fastkv.wire.transactions import encode_lease_argument, kind_of
from tests.kv.machine import Driver
from tests.reference.txn_codec import Step, Transaction

LEASE = 7
FAILS = Step(Opcode.PUT, encode_command(Kind.ENTRY_PUT, b"~", b"", lease=99))


class Machine(Driver):
    """A state machine on an `OpenStore`, whose callbacks it runs."""

    def __init__(self, opened, policy=None, cache_bytes=1 << 16, **options):
        super().__init__(opened.store, policy, cache_bytes=cache_bytes, **options)
        self.opened = opened

    def agree(self, **limits):
        """Apply a membership with these limits, and the defaults of the others."""
        self.apply((Kind.ENTRY_CONFIG, Membership(version=9, limits=RequestLimits(**limits)[:]).encode()))

    def status(self, entry):
        return struct.unpack_from("<H", self.apply(entry))[0]

    def work_of(self, entry):
        self.machine.end_iteration()
        assert self.status(entry) == Status.OK
        return self.table.work

    def checkpoint(self):
        self.machine.checkpointer.start()
        self.finish_checkpoint()

    def finish_checkpoint(self, *, may_fail=False):
        while self.machine.checkpointer.is_writing:
            self.opened.run_one()
        assert may_fail or self.checkpointer.error is None
        while self.table.is_flushing and not self.checkpointer.is_pending:
            self.machine.tick()


def write(opcode, key, argument=b"", **options):
    return Step(opcode, encode_command(kind_of(opcode), key, argument, **options))


def txn(compares=(), steps=(), *, etcd_rules=False, db=0):
    body = bytearray(encode_command(Kind.ENTRY_TXN, b"", Transaction(compares, steps, (), etcd_rules).encode(), db=db))
    body[2] |= CommandFlag.LARGE_RESULTS
    return Kind.ENTRY_TXN, bytes(body)


def lease(op, *, strict=True):
    """Return an entry. Without `strict`, it is one that an earlier release has logged."""
    body = bytearray(encode_command(Kind.ENTRY_LEASE, b"", encode_lease_argument(op, LEASE, 1000)))
    body[2] |= CommandFlag.STRICT if strict else 0
    return Kind.ENTRY_LEASE, bytes(body)


def time(time_ms, limit=1000, grace_ms=0):
    return Kind.ENTRY_TIME, struct.pack("<QII", time_ms, limit, grace_ms)[: 16 if grace_ms else 12]


def put_with(key, value, **options):
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value, **options)


def delete_range(start, end):
    return Kind.ENTRY_DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, start, end)
