"""Simulated clients. Each has one operation in flight, at a random node, and records the result.

Depending on the seed, clients use sessions: a write with an unknown outcome is retried at other nodes until a response
arrives, and must be applied only once.
"""

import struct
from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate
from typing import NamedTuple, Protocol

from fastkv._core.codes import OPEN_SESSION, SESSION_ENTRY_BYTES, Consistency, Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.chaos.operations import FOREVER, UNSEEN, Operation
from fastkv.wire.client import encode_get
from tests.sim.events import Events
from tests.sim.oracle import Violation
from tests.sim.plan import Plan

RECORD = struct.Struct("<QQQQ")
STALE_PREFIX = struct.Struct("<QII")
NOT_DONE = frozenset({Status.NO_LEADER, Status.OVERLOADED, Status.NO_SPACE, Status.SHUTTING_DOWN, Status.TIMEOUT})
REFUSED = NOT_DONE | {Status.UNSUPPORTED}
"""A node that does not know the cluster's protocol version yet refuses newer features."""
DATABASES = (0, 1, 15)
SHARED = b"/" * 600
"""The common part of long keys, which is longer than LMDB allows a key to be."""

Deliver = Callable[[int, int, int, bytes], None]


class Endpoint(Protocol):
    """A node as a client sees it."""

    node_id: str

    def submit(self, opcode: int, body: bytes, deliver: Deliver, db: int = 0) -> bool:
        """Submit a request. Return False if the node is down, so that the request was certainly not done."""


class StaleRead(NamedTuple):
    """The result of a stale read, with the applied index that the node reported for it."""

    node: str
    applied_index: int
    key: str
    value: str | None
    revision: int
    called: int
    age_ms: int


def extended_name(number: int) -> str:
    """Return the name of a key in the history. Keys are short or long, and several databases have the same key."""
    index, place = divmod(number, len(DATABASES))
    return f"k{'' if number % 2 else '+'}{index}@{DATABASES[place]}"


def locate(name: str) -> tuple[int, bytes]:
    """Return the database and the key for a name: `+` stands for SHARED, and `@n` selects database n."""
    key, _, db = name.partition("@")
    return int(db or 0), key.encode().replace(b"+", SHARED)


class Observations:
    """The results of all clients. Calls `enough` once there are `wanted` operations."""

    def __init__(self, wanted: int, enough: Callable[[], None]) -> None:
        self.history: list[Operation] = []
        self.stale: list[StaleRead] = []
        self.refused = 0
        """Attempts that were certainly not done; they are not part of the history."""
        self._redis_replies = 0
        self._wanted = wanted
        self._enough = enough

    @property
    def operations(self) -> int:
        """The number of operations, including stale reads and Redis requests."""
        return len(self.history) + len(self.stale) + self._redis_replies

    def add(self, operation: Operation) -> None:
        self.history.append(operation)
        self._stop_if_enough()

    def add_stale(self, read: StaleRead) -> None:
        self.stale.append(read)
        self._stop_if_enough()

    def add_redis_reply(self) -> None:
        self._redis_replies += 1
        self._stop_if_enough()

    def _stop_if_enough(self) -> None:
        if self.operations >= self._wanted:
            self._enough()


WRITES = frozenset({"put", "cas", "del"})
SESSION_BODY = bytes([OPEN_SESSION]).ljust(SESSION_ENTRY_BYTES, b"\0")


class _Open(NamedTuple):
    endpoint: Endpoint
    f: str
    key: str
    called: int
    argument: str
    expected: int
    sequence: int = 0
    """The sequence number in the session, or 0 without a session."""
    again: bool = False
    """Whether an earlier attempt may have been applied."""
    lease: bool = False
    """Whether a get may be served from the leader lease."""


class Client:
    """Issues operations until it is stopped. After an unknown outcome, the client continues under a new name."""

    def __init__(
        self, number: int, events: Events, plan: Plan, endpoints: Sequence[Endpoint], seen: Observations,
        *, extended_keys: bool = False,
    ) -> None:
        self._extended_keys = extended_keys
        self._number = number
        self._incarnation = 0
        self._events = events
        self._plan = plan
        self._endpoints = endpoints
        self._seen = seen
        self._names = [name for name, _ in plan.operations]
        self._weights = list(accumulate(weight for _, weight in plan.operations))
        self._timeout_us = plan.election_us * 6 * plan.patience
        self._revisions: dict[str, int] = {}
        self._attempt = 0
        self._issued = 0
        self._session = 0
        self._sequence = 0
        self._open: _Open | None = None
        self.stopped = False

    @property
    def name(self) -> str:
        """The name of the current incarnation."""
        return f"c{self._number}.{self._incarnation}"

    @property
    def idle(self) -> bool:
        """Whether no operation is in flight."""
        return self._open is None

    def start(self) -> None:
        """Schedule the first operation after a random delay."""
        self._events.after(self._events.between(0, self._plan.think_us), self._next)
        self._events.after(self._timeout_us, self._check_timeout)

    def _next(self) -> None:
        if self.stopped:
            return
        events = self._events
        number = events.between(1, self._plan.keys)
        key = extended_name(number - 1) if self._extended_keys else f"k{number}"
        f = events.rng.choices(self._names, cum_weights=self._weights)[0]
        lease, sequence = f == "lease", 0
        if lease:
            f = "get"
        if self._plan.session_limit and f in WRITES:
            if self._session:
                self._sequence = sequence = self._sequence + 1
            else:
                f = "session"
        argument = f"{self.name}-{self._attempt + 1}"
        revision = self._revisions.get(key, 0)
        self._issue(_Open(self._pick_endpoint(), f, key, events.now, argument, revision, sequence, lease=lease))

    def _pick_endpoint(self) -> Endpoint:
        return self._endpoints[self._events.between(1, len(self._endpoints)) - 1]

    def _issue(self, operation: _Open) -> None:
        self._attempt += 1
        self._issued = self._events.now
        (db, key), f = locate(operation.key), operation.f
        session = (self._session, operation.sequence) if operation.sequence else None
        if f == "session":
            opcode, body = Opcode.SESSION, SESSION_BODY
        elif f == "get":
            consistency = Consistency.LEASE_READ if operation.lease else Consistency.LINEARIZABLE
            opcode, body = Opcode.GET, encode_get(key, consistency)
        elif f == "stale":
            opcode, body = Opcode.GET, encode_get(key, Consistency.STALE_READ)
        elif f == "del":
            opcode, body = Opcode.DELETE, encode_command(Kind.ENTRY_DELETE, key, session=session)
        else:
            compare = operation.expected if f == "cas" else None
            value = operation.argument.encode()
            opcode = Opcode.PUT
            body = encode_command(Kind.ENTRY_PUT, key, value, compare=compare, session=session)
        self._open = operation
        if not operation.endpoint.submit(opcode, body, partial(self._on_response, self._attempt), db):
            self._on_response(self._attempt, Status.NO_LEADER, 0, 0, b"")

    def _check_timeout(self) -> None:
        """Time out the open operation. One timer serves all operations, so that none needs an event of its own."""
        operation, now = self._open, self._events.now
        waited = 0 if operation is None else now - self._issued
        if waited >= self._timeout_us:
            self._on_response(self._attempt, Status.OUTCOME_UNKNOWN, 0, 0, b"")
            waited = 0
        if not (self.stopped and self.idle):
            self._events.after(self._timeout_us - waited, self._check_timeout)

    def _on_response(self, attempt: int, status: int, flags: int, revision: int, payload: bytes) -> None:
        operation = self._open
        if attempt != self._attempt or operation is None:
            return                  # the client has already given up on this attempt
        pause_us = self._plan.think_us
        if operation.sequence and (status == Status.OUTCOME_UNKNOWN or (status in REFUSED and operation.again)):
            again = operation._replace(
                endpoint=self._pick_endpoint(), again=operation.again or status == Status.OUTCOME_UNKNOWN
            )
            self._events.after(self._events.between(0, pause_us + self._plan.election_us // 4), self._send_again, again)
            return
        self._open = None
        if operation.f == "session":
            self._session, self._sequence = (revision, 0) if status == Status.OK else (0, 0)
        elif status == Status.SESSION_EXPIRED:
            self._session = 0
            if operation.again:
                self._record(operation, Status.OUTCOME_UNKNOWN, 0, b"")
        elif status in REFUSED:
            self._seen.refused += 1
            pause_us += self._plan.election_us // 4
        elif operation.f == "stale":
            self._read_stale(operation, status, payload)
        else:
            self._record(operation, status, revision, payload)
        self._events.after(self._events.between(0, pause_us), self._next)

    def _send_again(self, operation: _Open) -> None:
        if self._open is not None and self._open.sequence == operation.sequence:
            self._issue(operation)

    def _read_stale(self, operation: _Open, status: int, payload: bytes) -> None:
        if status == Status.OUTCOME_UNKNOWN:
            return
        applied_index, age_ms, _ = STALE_PREFIX.unpack_from(payload)
        value, revision = None, 0
        if status == Status.OK:
            revision = RECORD.unpack_from(payload, STALE_PREFIX.size)[0]
            value = payload[STALE_PREFIX.size + RECORD.size :].decode()
        node = operation.endpoint.node_id
        self._seen.add_stale(StaleRead(node, applied_index, operation.key, value, revision, operation.called, age_ms))

    def _record(self, operation: _Open, status: int, revision: int, payload: bytes) -> None:
        f, key = operation.f, operation.key
        if status == Status.OUTCOME_UNKNOWN:
            self._answered(operation, FOREVER, None, UNSEEN)
            self._incarnation += 1
        elif f == "get":
            if status == Status.OK:
                self._revisions[key] = seen = RECORD.unpack_from(payload)[0]
                self._answered(operation, self._events.now, payload[RECORD.size :].decode(), seen)
            else:
                self._expect(operation, status, Status.KEY_NOT_FOUND)
                self._revisions[key] = 0
                self._answered(operation, self._events.now, None, 0)
        elif status == Status.OK:
            self._revisions[key] = 0 if f == "del" else revision
            self._answered(operation, self._events.now, True, revision)
        elif f == "del":
            self._expect(operation, status, Status.KEY_NOT_FOUND)
            self._revisions[key] = 0
            self._answered(operation, self._events.now, False, 0)
        else:
            self._expect(operation, status, Status.PRECONDITION_FAILED if f == "cas" else Status.OK)
            self._revisions[key] = revision
            self._answered(operation, self._events.now, False, revision)

    @staticmethod
    def _expect(operation: _Open, status: int, expected: int) -> None:
        if status != expected:
            raise Violation(f"a {operation.f} at {operation.endpoint.node_id} was answered with status {status}")

    def _answered(self, operation: _Open, returned: int, outcome: str | bool | None, revision: int) -> None:
        _, f, key, called, argument, expected, *_ = operation
        self._seen.add(Operation(self.name, key, f, called, returned, argument, expected, outcome, revision))
