"""Simulated Redis clients: they use a few queues, and the workers' keys. `redis_checks` compares replies with the log.

A client submits to `node.commands` as a connection does: one pipeline, transaction or blocking command at a time. It
has no timeout and never retries, so a node that fails to reply prevents the run from ending.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from fastkv._core.codes import Status
from fastkv._core.redis.encoding.requests import ClientFlag, CommandBatch
from fastkv.node.redis.pending_commands import BlockedCommand, PendingCommands
from tests.reference.effects import HEADER, decode_effects
from tests.sim.events import MS
from tests.sim.oracle import Violation
from tests.sim.workers import KEYS

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World

QUEUES = (b"q1", b"q2", b"q3")
"""Consumers keep these short, so that they often block."""
PAGED = b"qp"
"""A list of long elements, which needs pages."""
COUNTER = b"qn"

Command = list[bytes]


@dataclass(slots=True, eq=False)
class RedisRequest:
    """A command or a transaction, and its reply. `status` remains None if the node's process ends first."""

    node: str
    commands: list[Command]
    called: int
    is_transaction: bool = False
    is_read: bool = False
    returned: int = 0
    status: int | None = None
    payload: bytes = b""
    cancelled: bool = False
    watches: tuple[tuple[int, bytes, int], ...] = ()

    @property
    def may_block(self) -> bool:
        """Whether it is a blocking command."""
        return self.commands[0][0] in (b"BLPOP", b"BLMOVE")

    @property
    def awaited(self) -> list[bytes]:
        """The keys that a blocking command waits for."""
        command = self.commands[0]
        return command[1:-1] if command[0] == b"BLPOP" else command[1:2]

    def __repr__(self) -> str:
        text = "; ".join(" ".join(word[:16].decode() for word in command) for command in self.commands)
        status = "no reply" if self.status is None else f"{Status(self.status).name} at {self.returned} us"
        return f"<{text}: sent to {self.node} at {self.called} us, {status} {self.payload[:60]!r}>"


class Batches:
    """The requests in each batch, and the batch behind each ID that can appear in the log."""

    def __init__(self) -> None:
        self.requests: dict[CommandBatch, list[RedisRequest]] = {}
        self.attempts: dict[tuple[int, int], list[RedisRequest]] = {}
        self.blocked: dict[int, list[tuple[tuple[int, int], int]]] = {}
        """By applied index: the batches that were then reported as blocked without an entry, and the time."""
        self._observed: set[Process] = set()

    def _note_unlogged(self, process: Process, deliver: Callable[[bytes], None], outcomes: bytes) -> None:
        for outcome in decode_effects(bytes(HEADER.size) + outcomes).outcomes:
            if not outcome.replies:
                found = (outcome.origin, outcome.batch_id), process.world.events.now
                self.blocked.setdefault(process.state.applied_index, []).append(found)
        deliver(outcomes)

    def observe(self, process: Process) -> None:
        """Record the batches that a node has sent in its last iteration."""
        path = process.node.commands
        if process not in self._observed:
            self._observed.add(process)
            path._leader._on_local_outcomes = partial(self._note_unlogged, process, path._leader._on_local_outcomes)
        for batch_id, pending in (path._active | path._blocked).items():
            self.attempts[path._origin, batch_id] = self.requests.get(pending.batch, [])    # or the node's own


class RedisClient:
    """Sends requests to random nodes until it is stopped. `requests` holds all that a node has received."""

    def __init__(self, number: int, world: World) -> None:
        self._number = number
        self._world = world
        self._rng = random.Random(f"redis {world.events.rng.random()}")
        self._elements = 0
        self._open: list[RedisRequest] = []
        self._blocking: BlockedCommand | None = None
        self.process: Process | None = None
        self.requests: list[RedisRequest] = []
        self.stopped = False

    @property
    def blocked(self) -> RedisRequest | None:
        """The command that waits on the leader and has no timeout, if there is one."""
        if not self._open or self._blocking is None or not self._blocking.is_blocked:
            return None
        request = self._open[0]
        return request if request.commands[0][-1] == b"0" and not request.cancelled else None

    @property
    def idle(self) -> bool:
        """Whether no request is in flight, other than one that may wait for ever."""
        return not self._open or self.blocked is not None

    def start(self) -> None:
        """Schedule the first request after a random delay."""
        self._pause()
        self._poll()

    def _pause(self, extra_us: int = 0) -> None:
        events = self._world.events
        events.after(events.between(0, self._world.plan.think_us + extra_us), self._next)

    def _poll(self) -> None:
        """Notice a broken connection, and sometimes stop waiting, as a client that disconnects does."""
        if self._open and self.process is not None and not self.process.alive:
            self._open = []
            self._pause()
        elif not self.stopped and self._rng.random() < 0.1:
            self.cancel()
        self._world.events.after(self._world.plan.election_us // 2, self._poll)

    def cancel(self) -> None:
        """Cancel the blocking command in flight, if there is one."""
        if self._open and self._blocking is not None and self.process is not None:
            self._open[0].cancelled = True
            self.process.later(1, self._blocking.cancel)

    # -- generating requests -------------------------------------------------------------------------------------------

    def _next(self) -> None:
        if self.stopped:
            return
        rng = self._rng
        machine, what = rng.choice(self._world.endpoints), rng.random()
        if machine.process is None or not machine.version:
            self._pause(self._world.plan.election_us // 4)
        elif rng.random() < self._world.plan.shared_share:
            self._use_shared_keys(machine.process)
        elif rng.random() < self._world.plan.blocking_share:
            self.send(machine.process, [self._blocking_pop()])
        elif what < 0.15:
            self.send(machine.process, [self._read() for _ in range(rng.randint(1, 2))], is_read=True)
        elif what < 0.3:
            self.send(machine.process, [self._write() for _ in range(rng.randint(1, 4))], is_transaction=True)
        else:
            self.send(machine.process, [self._write() for _ in range(rng.choice((1, 1, 1, 2, 6)))])

    def _use_shared_keys(self, process: Process) -> None:
        """Read and write keys that other APIs also write, attach to leases, and let expire."""
        rng, value = self._rng, self._element()
        key, other = rng.choices(KEYS[:4], k=2)
        write = [b"SET", key, value, *rng.choice(([], [b"KEEPTTL"], [b"PX", b"%d" % rng.randint(1, 30)]))]
        if rng.random() < self._world.plan.watching_share:
            self.send(process, [write], is_transaction=True)
            self._open[0].watches = ((0, other, process.state.revision),)
        else:
            self.send(process, [[b"GET", other], rng.choice((write, [b"INCR", COUNTER]))], is_transaction=True)

    def _blocking_pop(self) -> Command:
        rng = self._rng
        timeout = b"%.3f" % (rng.randint(MS, 2 * self._world.plan.election_us) / 1e6) if rng.random() < 0.5 else b"0"
        if rng.random() < 0.2:
            return [b"BLMOVE", *rng.sample(QUEUES, 2), b"LEFT", b"RIGHT", timeout]
        return [b"BLPOP", *rng.choices(QUEUES, k=rng.choice((1, 1, 2))), timeout]

    def _read(self) -> Command:
        key = self._rng.choice((*QUEUES, PAGED))
        return self._rng.choice(([b"LLEN", key], [b"LRANGE", key, b"0", b"-1"], [b"GET", COUNTER]))

    def _write(self) -> Command:
        rng = self._rng
        what, queue, any_list = rng.random(), rng.choice(QUEUES), rng.choice((*QUEUES, PAGED, PAGED))
        if what < 0.25:
            return [b"RPUSH", queue, *(self._element() for _ in range(rng.choice((1, 1, 3))))]
        if what < 0.4:
            return [b"RPUSH", PAGED, *(self._element().ljust(rng.choice((200, 700)), b".") for _ in range(4))]
        if what < 0.6:
            return [b"LPOP", any_list]
        if what < 0.7:
            return [b"LMOVE", any_list, queue, b"LEFT", b"RIGHT"]
        if what < 0.71:
            return [b"DEL", any_list]
        if what < 0.72:
            return [b"PEXPIRE", any_list, b"%d" % rng.randint(5, 100)]
        return [b"INCR", COUNTER]

    def _element(self) -> bytes:
        self._elements += 1
        return b"r%d-%d" % (self._number, self._elements)

    # -- sending -------------------------------------------------------------------------------------------------------

    def send(
        self, process: Process, commands: list[Command], *, is_transaction: bool = False, is_read: bool = False
    ) -> None:
        """Send a pipeline or a transaction."""
        groups = [commands] if is_transaction else [[command] for command in commands]
        now = self._world.events.now
        self._open = [RedisRequest(process.node_id, group, now, is_transaction, is_read) for group in groups]
        self.process, self._blocking = process, None
        process.later(1, self._submit, process, list(self._open))

    def _submit(self, process: Process, requests: list[RedisRequest]) -> None:
        path, first = process.node.commands, requests[0]
        self.requests += requests
        open_batch = path.ingress.open_reads if first.is_read else path.ingress.open_writes
        is_alone = self._world.applications and not first.is_read      # `Batches` does not know their requests
        batch = CommandBatch() if first.may_block or is_alone else open_batch()
        if batch is None:
            for request in requests:
                self._on_reply(request, path.ingress.refusal(not first.is_read), 0, 0, b"")
            return
        for request in requests:
            commands, ticket = self._prepare(process, request)
            batch.add(
                process.sink, process.sink.expect(process.while_alive(partial(self._on_reply, request))),
                commands, ticket=ticket, client_id=self._number,
                flags=ClientFlag.MAY_BLOCK if request.may_block else 0,
                watches=request.watches if request.is_transaction else None,
            )  # fmt: skip
        self._world.batches.requests.setdefault(batch, []).extend(requests)
        if first.may_block:
            self._blocking = path.block(batch, round(1000 * float(first.commands[0][-1])))
        elif is_alone:
            path._queue(PendingCommands(batch))
            process.node.ingress.request_wake()

    def _prepare(self, process: Process, request: RedisRequest) -> tuple[list[Command], tuple[int, int] | None]:
        return request.commands, None

    def _on_reply(self, request: RedisRequest, status: int, flags: int, revision: int, payload: bytes) -> None:
        if request not in self._open:
            raise Violation(f"{request} got another reply: {Status(status).name}")
        request.returned, request.status, request.payload = self._world.events.now, status, payload
        self._open.remove(request)
        if not self.stopped:
            self._world.seen.add_redis_reply()
        if not self._open:
            self._pause(0 if status == Status.OK else self._world.plan.election_us // 4)
