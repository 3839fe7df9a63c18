"""Simulated clients that use transactions, TTLs, leases and historical reads.

Each command has an idempotency key. It can therefore be retried at any node until its outcome is known, and its entries
can be found in the log: `replay_checks` compares the response with the results of these entries.
"""

import random
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, Protocol

from fastkv._core.codes import CommandFlag, CompareTarget, LeaseOp, Opcode, Relation, Status
from fastkv._core.log.command import encode_command
from fastkv.wire.client import encode_get, encode_get_as_of
from fastkv.wire.transactions import TTL_FLAG, encode_lease_argument, kind_of
from tests.reference.txn_codec import Compare, Step, Transaction, get
from tests.sim.clients import DATABASES, REFUSED, SHARED, Deliver
from tests.sim.events import Events
from tests.sim.plan import Plan

KEYS = tuple(b"w%d" % number for number in range(1, 9))
EXTENDED_KEYS = (*KEYS[:4], b"\xff\x01w2", *(b"w3" + SHARED + last for last in (b"", b"a", b"b")))
"""One of them looks like the internal form of a key in database 1."""
COUNTER = b"w0"
ONE = (1).to_bytes(8, "little")
CLIENT = 1 << 63
"""Set in the first half of an idempotency key."""
RECORD_REVISION = slice(0, 8)


class Endpoint(Protocol):
    """A node as a client sees it."""

    node_id: str

    def submit(self, opcode: int, body: bytes, deliver: Deliver, db: int = 0) -> bool:
        """See `clients.Endpoint`."""


class Request(NamedTuple):
    """A request and its response."""

    node: str
    opcode: int
    body: bytes
    number: tuple[int, int] | None
    """The idempotency key of a command; None for a read."""
    called: int
    returned: int = 0
    status: int = 0
    flags: int = 0
    revision: int = 0
    payload: bytes = b""
    db: int = 0


def write_step(opcode: int, key: bytes, argument: bytes = b"", lease: int | None = None) -> Step:
    return Step(opcode, encode_command(kind_of(opcode), key, argument, lease=lease))


class Worker:
    """Sends one request after another until it is stopped. `done` holds the completed requests."""

    def __init__(self, number: int, events: Events, plan: Plan, endpoints: Sequence[Endpoint]) -> None:
        self._number = number
        self._events = events
        self._plan = plan
        self._endpoints = endpoints
        self._rng = random.Random(f"worker {events.rng.random()}")
        self._keys = EXTENDED_KEYS if plan.extended_keys else KEYS
        self._attempt = self._commands = self._db = 0
        self._leases: list[int] = []
        self._revision = 0
        self._open: Request | None = None
        self._may_be_done = False
        self.done: list[Request] = []
        self.stopped = False

    @property
    def idle(self) -> bool:
        """Whether no request is in flight."""
        return self._open is None

    def start(self) -> None:
        """Schedule the first request after a random delay."""
        self._events.after(self._events.between(0, self._plan.think_us), self._next)

    # -- generating requests -------------------------------------------------------------------------------------------

    def _next(self) -> None:
        if self.stopped:
            return
        rng, key = self._rng, self._rng.choice(self._keys)
        self._db = self._pick_db() or 0
        what = rng.random()
        if self._plan.extended_keys and rng.random() < 0.15:
            self._write_as_etcd(key)
        elif what < 0.2:
            self._read(encode_get(key))
        elif what < 0.3:
            self._read(encode_get_as_of(key, max(0, self._revision - rng.randint(0, 40))))
        elif what < 0.35:
            self._write(Opcode.INCR, COUNTER, ONE)
        elif what < 0.6:
            self._write(Opcode.TXN, b"", self._transaction(2))
        elif what < 0.75:
            self._write(Opcode.PUT, key, self._value(), self._lease())
        elif what < 0.8:
            self._write(Opcode.DELETE, key, b"")
        else:
            self._write(Opcode.LEASE, b"", self._lease_request())

    def _write_as_etcd(self, key: bytes) -> None:
        """Send one of the commands that the etcd API adds."""
        rng = self._rng
        what, revision = rng.random(), (self._revision + rng.randint(0, 8)).to_bytes(8, "little")
        if what < 0.2:
            self._write(Opcode.COMPACT, b"", revision)
        elif what < 0.5:
            self._write(Opcode.ADVANCE_REVISION, b"", revision)
        elif what < 0.7:
            lease_id = rng.choice([2**63 - 1, 2**62, rng.randint(1, 3000)])
            grant = encode_lease_argument(LeaseOp.GRANT_WITH_ID, lease_id, self._ttl_ms(), is_pausable=True)
            self._write(Opcode.LEASE, b"", grant)
        else:
            flags = rng.choice([CommandFlag.KEEP_VALUE, CommandFlag.KEEP_LEASE])
            keep = Step(Opcode.PUT, encode_command(kind_of(Opcode.PUT), key, flags=flags))
            delete = write_step(Opcode.DELETE, rng.choice([other for other in self._keys if other != key]))
            nested = write_step(Opcode.TXN, b"", Transaction([self._compare()], [delete], [get(key)]).encode())
            self._write(Opcode.TXN, b"", Transaction([], [delete, keep, nested], etcd_rules=True).encode())

    def _pick_db(self) -> int | None:
        """Return a database, or None for the default one."""
        return self._rng.choice([None, None, *DATABASES]) if self._plan.extended_keys else None

    def _value(self) -> bytes:
        return b"%d-%d" % (self._number, self._commands)

    def _ttl_ms(self) -> int:
        return self._rng.choice([1, 5, 20, 100, 400]) * self._plan.election_us // 100_000 + 1

    def _lease(self) -> int | None:
        return self._rng.choice([None, TTL_FLAG | self._ttl_ms(), *self._leases[-2:]])

    def _lease_request(self) -> bytes:
        if not self._leases or self._rng.random() < 0.3:
            return encode_lease_argument(LeaseOp.GRANT, ttl_ms=self._ttl_ms())
        op = self._rng.choice([LeaseOp.KEEP_ALIVE, LeaseOp.KEEP_ALIVE, LeaseOp.REVOKE])
        return encode_lease_argument(op, self._rng.choice(self._leases[-2:]))

    def _transaction(self, depth: int) -> bytes:
        """Encode a random, possibly nested transaction. Some fail: a value is not a number, or a lease has expired."""
        rng = self._rng
        compares = [self._compare() for _ in range(rng.choice([0, 0, 1, 2]))]
        then, otherwise = self._steps(), self._steps()
        then.append(write_step(Opcode.INCR, COUNTER, ONE))
        if depth > 1 and rng.random() < 0.2:
            nested = write_step(Opcode.TXN, b"", Transaction([self._compare()], then, otherwise).encode())
            then = [get(KEYS[0]), nested._replace(db=self._pick_db()), get(KEYS[1])]
        return Transaction(compares, then, otherwise).encode()

    def _steps(self) -> list[Step]:
        keys = self._rng.sample(self._keys, self._rng.randint(1, 3))
        return [self._step(key)._replace(db=self._pick_db()) for key in keys]

    def _compare(self) -> Compare:
        key, db = self._rng.choice(self._keys), self._pick_db()
        if self._rng.random() < 0.2:
            return Compare(CompareTarget.DELETION_OF, Relation.LESS, key, self._rng.randint(1, 200), db=db)
        if self._rng.random() < 0.5:
            return Compare(CompareTarget.MOD_REVISION_OF, Relation.GREATER, key, 0, db=db)
        return Compare(CompareTarget.VERSION_OF, Relation.LESS, key, self._rng.randint(1, 5), db=db)

    def _step(self, key: bytes) -> Step:
        what = self._rng.random()
        if what < 0.25:
            return get(key)
        if what < 0.35:
            return write_step(Opcode.DELETE, key)
        if what < 0.4:
            return write_step(Opcode.INCR, key, ONE)
        return write_step(Opcode.PUT, key, self._value(), self._lease())

    # -- sending and retrying ------------------------------------------------------------------------------------------

    def _pick_endpoint(self) -> Endpoint:
        return self._endpoints[self._events.between(1, len(self._endpoints)) - 1]

    def _read(self, body: bytes) -> None:
        endpoint = self._pick_endpoint()
        self._issue(endpoint, Request(endpoint.node_id, Opcode.GET, body, None, self._events.now, db=self._db))

    def _write(self, opcode: int, key: bytes, argument: bytes, lease: int | None = None) -> None:
        self._commands += 1
        number = CLIENT | self._number, self._commands
        body = encode_command(kind_of(opcode), key, argument, lease=lease, session=number)
        endpoint = self._pick_endpoint()
        self._may_be_done = False
        self._issue(endpoint, Request(endpoint.node_id, opcode, body, number, self._events.now, db=self._db))

    def _issue(self, endpoint: Endpoint, request: Request) -> None:
        self._attempt += 1
        self._open = request
        self._events.after(self._plan.election_us * 6, self._check_timeout, self._attempt)
        if not endpoint.submit(request.opcode, request.body, partial(self._on_response, self._attempt), request.db):
            self._on_response(self._attempt, Status.NO_LEADER, 0, 0, b"")

    def _check_timeout(self, attempt: int) -> None:
        self._on_response(attempt, Status.OUTCOME_UNKNOWN, 0, 0, b"")

    def _on_response(self, attempt: int, status: int, flags: int, revision: int, payload: bytes) -> None:
        request = self._open
        if attempt != self._attempt or request is None:
            return
        self._attempt += 1
        events, pause_us = self._events, self._plan.think_us
        if status == Status.OUTCOME_UNKNOWN or (status in REFUSED and self._may_be_done):
            pause_us += self._plan.election_us // 4
            if request.number is not None:
                self._may_be_done = True
                events.after(events.between(0, pause_us), self._send_again, request)
                return
        elif status in REFUSED:
            pause_us += self._plan.election_us // 4
        self._open = None
        if status not in REFUSED and status != Status.OUTCOME_UNKNOWN:
            self.done.append(
                request._replace(returned=events.now, status=status, flags=flags, revision=revision, payload=payload)
            )
            self._learn(request, status, revision, payload)
        events.after(events.between(0, pause_us), self._next)

    def _send_again(self, request: Request) -> None:
        endpoint = self._pick_endpoint()
        self._issue(endpoint, request._replace(node=endpoint.node_id))

    def _learn(self, request: Request, status: int, revision: int, payload: bytes) -> None:
        if status != Status.OK:
            return
        if request.opcode == Opcode.GET:
            revision = int.from_bytes(payload[RECORD_REVISION], "little")
        elif request.opcode == Opcode.LEASE and request.body[-24] in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID):
            self._leases.append(int.from_bytes(payload, "little"))
        self._revision = max(self._revision, revision)


class LeaseHolder(Worker):
    """Only keeps a lease alive. Such requests overtake a long one, for which other workers would wait."""

    def _next(self) -> None:
        if self.stopped:
            return
        if self.done and self.done[-1].status == Status.OK:
            self._write(Opcode.LEASE, b"", encode_lease_argument(LeaseOp.KEEP_ALIVE, self._leases[-1]))
        else:
            self._write(Opcode.LEASE, b"", encode_lease_argument(LeaseOp.GRANT, ttl_ms=500))


class LeaseRevoker(Worker):
    """Grants a lease, attaches a key that Redis clients also use, and revokes the lease."""

    def _next(self) -> None:
        if self.stopped:
            return
        if not self._leases:
            self._write(Opcode.LEASE, b"", encode_lease_argument(LeaseOp.GRANT, ttl_ms=500))
        elif self.done[-1].opcode == Opcode.LEASE:
            self._write(Opcode.PUT, self._rng.choice(KEYS[:4]), self._value(), self._leases[-1])
        else:
            self._write(Opcode.LEASE, b"", encode_lease_argument(LeaseOp.REVOKE, self._leases.pop()))
