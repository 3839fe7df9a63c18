"""A table with an ingress, which stands in for a node."""

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Status
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.state.apply import Table
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.results import Failure
from fastkv.wire.requests import Get, GrantLease, RevokeLease, Txn
from tests.core.ingress_harness import new_ingress


def reraise(error):
    raise error


class Node:
    """An ingress whose requests are executed immediately."""

    def __init__(self):
        self.table = Table({}.get)
        self.ingress = new_ingress(self.table, lambda: None, value_limit_bytes=1 << 20, open_limit_bytes=1 << 24)
        self.kv = KeyValueService(self, None)
        self.index = 1

    def write(self, caller, operation, key, argument, deliver, *, once=None, **options):
        outbox = Outbox()
        sink = CallbackSink(outbox, reraise, caller)
        self.ingress.submit(sink, sink.expect(deliver), operation, key, argument, session=once, **options)
        if taken := self.ingress.take_writes():
            batch, waiters = taken
            batch.check_commands(1 << 20)       # as the leader checks a forwarded batch
            results = WriteBuffer()
            self.table.apply(batch, 0, 1, self.index, results)
            self.index += 1
            waiters.deliver(results.take(), 0)
        if reads := self.ingress.take_reads():
            self.table.work = 0
            reads.serve(self.table)
        outbox.flush()

    def call(self, method, *arguments):
        results = []
        method(*arguments, results.append)
        (result,) = results
        return Status(result.status) if isinstance(result, Failure) else result

    def do(self, request, caller=UNRESTRICTED):
        if isinstance(request, GrantLease | RevokeLease):
            return self.call(self.kv.write_lease, caller, request)
        return self.call(self.kv.transact if isinstance(request, Txn) else self.kv.write, caller, request)

    def compact(self, revision, caller=UNRESTRICTED):
        return self.call(self.kv.compact, caller, revision)

    def record(self, key):
        return next(iter(self.do(Txn(then=[Get(key)])))).record
