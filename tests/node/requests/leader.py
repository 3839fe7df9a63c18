"""A leader for tests of slow requests and slow checkpoints."""

import orjson

from fastkv._core.codes import Kind, LeaseOp, Opcode, Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv.node.dispatch import handle_frame
from fastkv.raft import Message
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT_REPLY
from fastkv.wire.transactions import encode_lease_argument
from tests.node.conftest import Bench
from tests.node.peers import STATUS

LEASE, TTL_MS = 7, 200
LONG_WRITE = b"for i = 1, 2000 do redis.call('incr', 'n') end return redis.call('get', 'seen')"
LONG_READ = b"local sum = 0 for i = 1, 2000 do sum = sum + redis.call('hget', 'h', i % 300) end return sum"
"""Each takes more ticks than the timeout of a request."""


class Cluster(Bench):
    """A leader whose followers, if any, acknowledge everything."""

    def __init__(self, voters=("node-1",), **options):
        super().__init__(voters, slice_work=16_000, **options)
        self.limits = dict.fromkeys(voters[1:], RequestLimits())
        self.lead()
        self.step(20)

    def step(self, count=1, *, stores=True, long_work=False):
        """Let ticks pass, with an iteration each. `stores` completes checkpoints; followers report `long_work`."""
        raft = self.node.raft
        for _ in range(count):
            self.clock_ns += 5_000_000
            self.node.tick()
            for peer, limits in self.limits.items():
                status = status_of(limits=list(limits), long_work=long_work)
                handle_frame(self.node, peer, Opcode.PEER_STATUS, 0, 0, status)
                raft.step(Message(APPEND_REPLY, peer, "node-1", 1, index=raft.log.last_index))
                raft.step(Message(HEARTBEAT_REPLY, peer, "node-1", 1))
            while self.store.jobs:
                self.store.step()
            if stores and self.store.pending:
                self.store.complete()
            self.sync()

    def finish(self, answers):
        """Return the status and the payload of a request, once it has them."""
        for _ in range(100_000):
            if answers:
                return answers[0][0], answers[0][3]
            self.step()
        raise AssertionError("no answer")

    def lease(self, op):
        return self.ask(Opcode.LEASE, encode_command(Kind.ENTRY_LEASE, b"", encode_lease_argument(op, LEASE, TTL_MS)))

    def put_with(self, key, lease):
        return self.ask(Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, b"v", lease=lease))

    def hold_lock(self):
        self.finish(self.lease(LeaseOp.GRANT_WITH_ID))
        assert self.finish(self.put_with(b"lock", LEASE))[0] == Status.OK

    def start_long_write(self):
        answers = self.redis(b"eval", LONG_WRITE, b"0")
        self.step(20)
        assert self.machine.is_pinned
        return answers

    def fill(self, count):
        for start in range(0, count, 200):
            pairs = [part for number in range(start, start + 200) for part in (b"a%d" % number, b"")]
            self.finish(self.redis(b"mset", *pairs))

    def start_long_deletion(self, *, stores=True):
        answers = self.ask(Opcode.DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"a", b"b"))
        while not self.machine.is_applying:
            self.step(stores=stores)
        return answers


def status_of(role=0, **fields):
    return orjson.dumps(STATUS | {"role": role, "time": [1, 0]} | fields)
