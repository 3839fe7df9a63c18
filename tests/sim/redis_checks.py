"""Checks the Redis clients' replies against the log, and that a quiet cluster has nothing left of their requests.

The log has the replies, and so orders all executed requests. Each must appear at most once, between its call and its
return, with the reply that a model of lists gives. A read must match the model at some moment between its call and its
return. The history is then linearizable: no acknowledged push is lost, and elements leave a list once and in order. An
element can thus be missing only if it was popped for a request whose outcome is unknown, or whose node died.

A request that has changed nothing may be answered without an entry, and is then checked as a read. The workers' keys
come from the reference state before each entry, so the model knows nothing of entries in flight.
"""

import copy
import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING

from fastkv._core.codes import Kind, Status
from fastkv._core.redis.encoding.requests import Unexecuted, encode_list
from fastkv.node.redis.command_leader import SILENT_TIMEOUTS
from tests.reference.effects import EXPIRE, PRIVATE, Outcome, decode_effects
from tests.reference.state_machine import State
from tests.sim.clients import NOT_DONE
from tests.sim.final_checks import members
from tests.sim.oracle import Violation
from tests.sim.redis_clients import PAGED, QUEUES, Command, RedisRequest
from tests.sim.workers import KEYS

if TYPE_CHECKING:
    from tests.sim.world import World

Attempt = tuple[int, int]

GROWING = (b"SET", b"RPUSH", b"INCR", b"LMOVE", b"BLMOVE")
"""The commands that the leader may refuse on a full disk."""


def bulk(value: bytes | None) -> bytes:
    """Encode a string in RESP2."""
    return b"$-1\r\n" if value is None else b"$%d\r\n%s\r\n" % (len(value), value)


def array(values: list[bytes]) -> bytes:
    """Encode strings in RESP2."""
    return b"*%d\r\n" % len(values) + b"".join(map(bulk, values))


class Lists:
    """A model of the commands that the clients use. It learns of expiry from the log."""

    def __init__(self) -> None:
        self.lists: defaultdict[bytes, list[bytes]] = defaultdict(list)
        self.counter = 0
        self.popped: list[bytes] = []
        """The keys from which the last request has taken an element."""
        self.strings: dict[bytes, bytes] = {}
        self.changed_at: dict[bytes, float] = {}
        """The revision of each key's last change; infinite if that is in the current entry."""

    def load(self, state: State, known_events: int) -> None:
        """Take the workers' keys from the state."""
        self.strings = {key: record.value for key in KEYS if (record := state.databases[0].get(key))}
        self.changed_at |= {event.key: event.revision for event in state.events[known_events:] if not event.db}

    def remove(self, key: bytes) -> None:
        """Delete a key that a command has found expired."""
        self.lists.pop(key, None)
        if self.strings.pop(key, None) is not None:
            self.changed_at[key] = math.inf

    def explains(self, request: RedisRequest) -> bool:
        """Return whether a request would get its reply now, and change nothing."""
        trial = copy.copy(self)
        trial.lists = defaultdict(list, {key: list(each) for key, each in self.lists.items()})
        trial.strings, trial.changed_at = dict(self.strings), dict(self.changed_at)
        return trial.reply_to(request) == request.payload and trial._contents() == self._contents()

    def _contents(self) -> tuple[object, ...]:
        return {key: each for key, each in self.lists.items() if each}, self.counter, self.strings

    def reply_to(self, request: RedisRequest, woken_by: bytes | None = None) -> bytes:
        """Execute a request. A BLPOP that has waited pops from the key that woke it."""
        self.popped = []
        if woken_by is not None:
            return self._execute([b"BLPOP", woken_by, b"0"])
        replies = [self._execute(command) for command in request.commands]
        return encode_list(replies) if request.is_transaction else replies[0]

    def _execute(self, command: Command) -> bytes:
        name, key, *rest = command
        elements = self.lists[key]
        match name:
            case b"RPUSH" | b"LLEN":
                elements += rest
                return b":%d\r\n" % len(elements)
            case b"LRANGE":
                return array(elements)
            case b"LPOP":
                return bulk(self._pop(key))
            case b"BLPOP":
                key = next((key for key in command[1:-1] if self.lists[key]), key)
                return b"blocked" if (element := self._pop(key)) is None else array([key, element])
            case b"LMOVE" | b"BLMOVE":
                if (element := self._pop(key)) is not None:
                    self.lists[rest[0]].append(element)
                return b"blocked" if element is None and name == b"BLMOVE" else bulk(element)
            case b"DEL":
                return b":%d\r\n" % bool(self.lists.pop(key))
            case b"PEXPIRE":
                return b":%d\r\n" % bool(elements)
            case b"SET":
                self.strings[key], self.changed_at[key] = rest[0], math.inf
                return b"+OK\r\n"
            case b"GET" if key in KEYS:
                return bulk(self.strings.get(key))
            case b"INCR":
                self.counter += 1
                return b":%d\r\n" % self.counter
        return bulk(b"%d" % self.counter if self.counter else None)

    def _pop(self, key: bytes) -> bytes | None:
        if not self.lists[key]:
            return None
        self.popped.append(key)
        return self.lists[key].pop(0)


class Replay:
    """Executes the requests on the model, in the order of their outcomes in the log."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.model = Lists()
        self.executed: dict[RedisRequest, tuple[int, bytes]] = {}
        """The index and the reply of each request in the log."""
        self._waiting: dict[Attempt, RedisRequest] = {}
        """The attempts that have blocked, in that order. Some have been refused since, which the log does not show."""
        self._overtaken: dict[Attempt, RedisRequest] = {}
        self._blocked_at: dict[Attempt, int] = {}
        self._logged: set[Attempt] = set()

    def note_unlogged(self, index: int) -> None:
        """Add the attempts that are known to wait after an entry. They have started to wait some time before."""
        for attempt, time in self._world.batches.blocked.get(index, ()):
            if (requests := self._world.batches.attempts.get(attempt)) and requests[0] not in self.executed:
                self._waiting[attempt], self._blocked_at[attempt] = requests[0], time

    def apply(self, index: int, outcome: Outcome) -> None:
        """Check one outcome."""
        attempt = outcome.origin, outcome.batch_id
        requests = self._world.batches.attempts.get(attempt)
        if not outcome.replies:
            if requests:        # otherwise it was refused in the iteration that sent it, or is another model's
                self._waiting[attempt] = requests[0]
                self._blocked_at[attempt] = self._world.oracle.applied_at[index - 1]
                self._logged.add(attempt)
                if any(self.model.lists[key] for key in requests[0].awaited):
                    raise Violation(f"{requests[0]} blocks in entry {index}, although there is an element")
            return
        if requests is None:
            raise Violation(f"entry {index} executes batch {attempt}, which no node was waiting for")
        for request, reply in zip(requests[outcome.first :], outcome.replies, strict=False):
            self._execute(index, attempt, request, reply)

    def _execute(self, index: int, attempt: Attempt, request: RedisRequest, reply: tuple[int, bytes]) -> None:
        if request in self.executed:
            raise Violation(f"{request} is executed twice, in entries {self.executed[request][0]} and {index}")
        if reply[0] == Status.NO_SPACE and any(command[0] in GROWING for command in request.commands):
            self._waiting.pop(attempt, None)
            return
        if attempt in self._overtaken:
            raise Violation(f"{self._overtaken[attempt]} got an element before {request}, which was waiting for it")
        for _, key, revision in request.watches:
            has_changed = self.model.changed_at.get(key, 0) > revision
            if reply[0] == Status.PRECONDITION_FAILED and (has_changed or key not in self.model.strings):
                return      # the history of a missing key may be too short
            if has_changed:
                raise Violation(f"entry {index} executes {request}, although it watches {key!r}, which has changed")
        has_waited = request.may_block      # the log need not show it
        keys = [key for key in request.awaited if reply[1].startswith(b"*2\r\n" + bulk(key))] if has_waited else []
        wanted = self.model.reply_to(request, keys[0] if keys else None)
        if reply != (Status.OK, wanted):
            raise Violation(f"entry {index} replies {reply!r:.200} to {request}, and the model {wanted!r:.200}")
        self.executed[request] = index, wanted
        if self.model.popped and not request.is_transaction:        # a transaction may pop what it has pushed
            self._note_overtaken(attempt, request)
        self._waiting.pop(attempt, None)

    def _note_overtaken(self, attempt: Attempt, request: RedisRequest) -> None:
        if any(self.model.lists[key] for key in request.awaited if key != self.model.popped[0]):
            return      # that key may have woken it, and it then pops from its first key, as in Redis 7.4
        for other, waiting in list(self._waiting.items()):
            if other == attempt:
                break
            is_later = not request.may_block or attempt in self._logged or request.called > self._blocked_at[other]
            if is_later and self.model.popped[0] in waiting.awaited:
                self._overtaken[other] = request
                del self._waiting[other]


def check_redis(world: World) -> None:
    """Check every reply that a Redis client has received."""
    requests = [request for client in world.redis_clients for request in client.requests]
    applied_at, replay, state = world.oracle.applied_at, Replay(world), State()
    logged = _logged_requests(world)
    reads = [request for request in requests if request not in logged and request.status == Status.OK]
    later, open_reads = sorted(reads, key=lambda read: -read.called), []
    for index, (_, entry) in enumerate(world.oracle.applied, 1):
        known = len(state.events)
        revision = state.revision
        state.apply_one(entry.kind, bytes(entry.body))
        if entry.kind == Kind.ENTRY_EFFECTS:
            decoded = decode_effects(bytes(entry.body))
            if not decoded.follows(revision):
                raise Violation(f"entry {index} was computed at revision {decoded.revision}, and applied at {revision}")
            gone, outcomes = [effect.key for effect in decoded.effects if effect.kind == EXPIRE], decoded.outcomes
        else:
            gone, outcomes = [event.key for event in state.events[known:] if not event.db], []
        for key in gone:
            replay.model.remove(key)
        for outcome in outcomes:
            replay.apply(index, outcome)
        replay.model.load(state, known)
        replay.note_unlogged(index)
        while later and bisect_left(applied_at, later[-1].called) <= index:
            open_reads.append(later.pop())
        open_reads = [read for read in open_reads if not replay.model.explains(read)]
        for read in open_reads:
            if bisect_right(applied_at, read.returned) <= index:
                raise Violation(f"{read} matches no state between its call and its reply")
    for request in requests:
        if request in logged or request.status != Status.OK:
            _check_reply(world, request, replay.executed.get(request))


def _logged_requests(world: World) -> set[RedisRequest]:
    entries = [decode_effects(bytes(each.body)) for _, each in world.oracle.applied if each.kind == Kind.ENTRY_EFFECTS]
    return {
        request
        for entry in entries
        for origin, batch_id, first, replies in entry.outcomes
        for request in world.batches.attempts.get((origin, batch_id), [])[first : first + len(replies)]
    }


def _check_reply(world: World, request: RedisRequest, executed: tuple[int, bytes] | None) -> None:
    if request.status in (*NOT_DONE, Unexecuted.CANCELLED, Status.PRECONDITION_FAILED):
        if executed is not None:
            raise Violation(f"{request} was reported as not done, and entry {executed[0]} executes it")
        if request.status == Unexecuted.CANCELLED and not request.cancelled:
            timeout_us = float(request.commands[0][-1]) * 1e6
            if not 0 < timeout_us <= (request.returned - request.called) * world.plan.clock_rates[1] + 1000:
                raise Violation(f"{request} timed out early")
    elif request.status == Status.OK and not request.is_read:
        if executed is None or executed[1] != request.payload:
            raise Violation(f"{request} was acknowledged, and the log has {executed!r:.200}")
        if not request.called <= world.oracle.applied_at[executed[0] - 1] <= request.returned:
            raise Violation(f"{request} was applied at {world.oracle.applied_at[executed[0] - 1]} us")
    elif request.status not in (None, Status.OK, Status.OUTCOME_UNKNOWN):
        raise Violation(f"{request} has an unexpected status")


# -- the quiet cluster -------------------------------------------------------------------------------------------------


def _wait_until_forgotten(world: World) -> None:
    """Run for longer than a leader keeps anything for a node that has stopped asking."""
    parameters, plan = members(world)[0].node.parts.parameters, world.plan
    ticks = SILENT_TIMEOUTS * parameters.request_timeout_ticks + 2 * parameters.status_ticks + parameters.idle_ticks
    world.events.run(world.events.now + int(ticks * plan.tick_us / plan.clock_rates[0]))
    world.settle()


def check_blocked_clients(world: World) -> None:
    """Check that exactly the clients' commands wait on the leader, and only for empty lists."""
    _wait_until_forgotten(world)
    leader, processes = world.leader(), members(world)
    assert leader is not None
    assert leader.process is not None
    blocked = [client.blocked for client in world.redis_clients if client.blocked and client.process in processes]
    for request in blocked:
        if any(leader.process.state.table.get(key) is not None for key in request.awaited):
            raise Violation(f"{request} is still blocked, although there is an element")
    waiting = leader.process.node.commands._leader._executor.blocked_count
    if waiting != len(blocked):
        raise Violation(f"{waiting} commands wait on the leader, and the clients wait for {blocked}")


def empty_lists(world: World) -> bytes:
    """Cancel the blocked commands, then read the lists a last time and delete them. Return the reply to the read."""
    for client in world.redis_clients:
        client.cancel()
    world.settle()
    client, keys = world.redis_clients[0], [*QUEUES, PAGED]

    def execute(commands: list[list[bytes]]) -> bytes:
        while True:
            client.send(members(world)[0], commands, is_transaction=True)
            world.settle()
            if client.requests[-1].status == Status.OK:
                return client.requests[-1].payload

    # Separately, because a deletion with an unknown outcome would take the reply with it.
    rest = execute([[b"LRANGE", key, b"0", b"-1"] for key in keys])
    execute([[b"DEL", key] for key in keys])
    _wait_until_forgotten(world)
    return rest


def check_nothing_left(world: World, model: State, *, allowed: set[bytes]) -> None:
    """Check that no page outlives its list, and that no node holds memory for a request."""
    in_use = [b"p" + record.value[1:9][::-1] for _, _, record in model.all_records() if record.key_type]
    kept = tuple(PRIVATE + start for start in (b"n", b"q", b"c", b"f", b"l", *in_use))       # see pages.pxd
    # A cancelled pop, also one of a real connection, stays refused for as long as its process runs.
    holders = tuple(PRIVATE + b"j" + each.node.pop_recovery._holder for each in members(world))
    refusals = {key for key in model.private if key.startswith(holders) and key[len(holders[0]) + 8 :] == b"\xff"}
    if leaked := sorted(key for key in set(model.private) - allowed - refusals if not key.startswith(kept)):
        raise Violation(f"{len(leaked)} private records are left without any collection, such as {leaked[0]!r}")
    for process in members(world):
        path = process.node.commands
        leader = path._leader
        held = {
            "bytes": path._nbytes, "unsent": path._unsent, "active": path._active, "blocked": path._blocked,
            "timers": path._timers, "queued bytes": leader._executor.queued_bytes,
            "blocked jobs": leader._executor.blocked_count, "runnable jobs": leader._executor.has_jobs,
            "jobs": [job for origin in leader._origins.values() for job in origin.jobs],
            "refusals": [refusal for origin in leader._origins.values() for refusal in origin.expiring],
        }  # fmt: skip
        if left := {name: value for name, value in held.items() if value}:
            raise Violation(f"{process.node_id} is idle and still holds {left}")
