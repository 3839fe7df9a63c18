"""The Redis engine on a bare table: no log, no network, and a clock that the test sets."""

import itertools
from collections import deque

from fastkv._core.codes import Status
from fastkv._core.fiber import Fiber
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.limits import RequestLimits
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.encoding.requests import ClientFlag, CommandBatch, decode_list, split_outcomes
from fastkv._core.redis.engine import Engine
from fastkv._core.redis.internal_commands.set_quota import SET_QUOTA
from fastkv._core.redis.leader.executor import Executor, Job
from fastkv._core.state.apply import Table
from fastkv._core.state.capacity.quotas import POLICY_NAMES

ORIGIN = 1
LIMITS = RequestLimits(memory_bytes=256 << 20, duration_ms=2000, entry_bytes=32 << 20)
"""Lower than the defaults, so that tests reach them quickly."""


def words(arguments) -> list[bytes]:
    """Return a command that is given as one space-separated string, or as separate arguments."""
    if len(arguments) == 1 and isinstance(arguments[0], str):
        arguments = arguments[0].split()
    return [each if isinstance(each, bytes) else str(each).encode() for each in arguments]


def reraise(error):
    raise error


class Request:
    """A request whose `status` and `reply` are set once it is answered."""

    def __init__(self):
        self.status = self.reply = self.job = None

    def deliver(self, status, flags, revision, payload):
        self.status, self.reply = status, payload


class LocalEngine:
    """Executes commands as a leader does, and applies each entry to its own table and to that of a follower."""

    def __init__(self, *, value_limit_bytes=4 << 20, databases=16, store_peek=None, tables=None, **limits):
        self.table, self.follower = tables or (Table({}.get, store_peek=store_peek), Table({}.get))
        self.set_limits(**limits)
        self.table.effects.collecting = True
        self.engine = Engine(
            self.table, value_limit_bytes=value_limit_bytes, client_limit_bytes=1 << 30, databases=databases, seed=1
        )
        self.executor = Executor(self.engine)
        self.now_ms = 1_700_000_000_000
        self.entries = self.log_bytes = 0
        self.on_entry = lambda entry: None
        self.on_pause = lambda: None
        self._outbox = Outbox()
        self._ids = itertools.count(1)
        self._batches = {}

    def __call__(self, *arguments, **options) -> bytes | None:
        """Execute a command and return its RESP reply, or None if it has blocked. See `submit` for the options."""
        request = self.submit([words(arguments)], **options)
        self.run()
        return request.reply

    def multi(self, *commands: str | list, watches=(), **options) -> list[bytes] | bytes:
        """Execute a transaction and return its replies, or its error."""
        commands = [words([command] if isinstance(command, str) else command) for command in commands]
        request = self.submit(commands, watches=watches, **options)
        self.run()
        return decode_list(request.reply) if request.status == Status.OK else request.reply

    def submit(self, commands, *, caller=None, **options) -> Request:
        """Queue a request. The options are those of `CommandBatch.add`: `db`, `protocol` and `watches`."""
        request, batch, batch_id = Request(), CommandBatch(), next(self._ids)
        sink = CallbackSink(self._outbox, reraise, caller)
        batch.add(sink, sink.expect(request.deliver), commands, flags=ClientFlag.MAY_BLOCK, **options)
        self._batches[batch_id], request.job = batch, Job(ORIGIN, batch_id, batch.data)
        self.executor.submit(request.job)
        return request

    def run(self) -> None:
        """Execute and apply everything that is queued, evict, expire fields, and collect all garbage."""
        while (
            self.executor.has_jobs or self.table.has_garbage or self.table.quotas.needs_eviction
            or 0 < self.executor.field_deadline_ms <= self.now_ms
        ):  # fmt: skip
            fiber = Fiber(self.executor.run, self.now_ms)
            while not self.table.run(fiber):
                self.on_pause()
            if (entry := fiber.result) is None:
                continue
            self.commit(entry)

    def commit(self, entry) -> None:
        """Apply an entry, and deliver its replies."""
        self.on_entry(entry)
        self.apply(entry)
        outcomes, self.table.effects.outcomes = b"".join(self.table.effects.outcomes), []
        for _, batch_id, first, count, replies in split_outcomes(outcomes, {ORIGIN}):
            if count:
                self._batches.pop(batch_id).deliver(replies, first, count)
        while self._outbox.flush():
            continue

    def apply(self, entry) -> None:
        """Apply a batch of one entry to both tables."""
        self.entries += 1
        self.log_bytes += entry.nbytes
        for table in (self.table, self.follower):
            table.apply(entry, 0, 1, self.entries)
        assert self.table.state_hash == self.follower.state_hash

    def set_limits(self, **limits) -> None:
        """Set the limits that differ from LIMITS."""
        self.table.set_limits(LIMITS._replace(**limits))

    def set_quota(self, nbytes: int | None = None, policy: str | None = None, *, db: int = 0) -> None:
        """Change a database's quota or policy, or the quota of CLUSTER."""
        number = "" if policy is None else POLICY_NAMES.index(policy)
        assert self(SET_QUOTA, db, "" if nbytes is None else nbytes, number) == b"+OK\r\n"

    @property
    def private_records(self) -> int:
        """The number of pages and other private records."""
        return self.table.key_count - self.table.user_key_count


class LaggingEngine(LocalEngine):
    """Keeps entries in flight until the test, or a command that needs it, drains them."""

    def __init__(self, **options):
        super().__init__(**options)
        self.in_flight = deque()
        self.forced_drains = 0

    def propose(self, *commands, **options) -> Request:
        """Execute a command, or a transaction with `watches`."""
        request = self.submit([words([each] if isinstance(each, str) else each) for each in commands], **options)
        while self.executor.has_jobs:
            if self.executor.overlay.needs_drain:
                self.forced_drains += 1
                self.drain()
            if (entry := self.executor.run(self.now_ms)) is not None:
                self.in_flight.append(entry)
                self.executor.overlay.add_own(self.entries + len(self.in_flight))
        return request

    def propose_other(self, kind, body) -> None:
        """Append an entry of another API."""
        self.in_flight.append(single_entry(kind, body))
        self.executor.overlay.add_other(self.in_flight[-1], self.entries + len(self.in_flight))

    def drain(self, left: int = 0) -> None:
        """Commit all but the newest `left` entries."""
        while len(self.in_flight) > left:
            self.commit(self.in_flight.popleft())
        self.executor.overlay.applied(self.entries)


def single_entry(kind, body):
    builder = BatchBuilder()
    builder.append(kind, body)
    return builder.take()
