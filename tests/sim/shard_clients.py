"""Clients that send each request to any node of any cluster, and check each result as it arrives."""

from collections import defaultdict
from functools import partial
from itertools import count

import hiredis

from fastkv._core.codes import RECORD_HEADER_BYTES, Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.wire.client import encode_get
from fastkv.wire.counter import decode_number, encode_number
from tests.sim.connection import Connection
from tests.sim.events import MS
from tests.sim.machine import WALL_ERROR_MS
from tests.sim.oracle import Violation

KEYS = 8
NOT_DONE, UNKNOWN = object(), object()


class Counter:
    """The increments and reads of one key. They are linearizable if each is within these bounds."""

    def __init__(self):
        self.lowest = self.highest = 0
        self.results = set()

    def begin(self, key, increment):
        """Return the function that checks the outcome of a request that starts now."""
        floor = self.lowest + increment
        self.highest += increment

        def finish(value):
            if value is NOT_DONE:
                self.highest -= increment
            elif value is not UNKNOWN:
                value = int(value or 0)
                if value < floor or (increment and value in self.results):
                    raise Violation(f"lost write: {key} is {value}, but has been {self.lowest}")
                self.lowest = max(self.lowest, value)
                self.results |= {value} if increment else set()
            if self.lowest > self.highest:
                raise Violation(f"repeated write: {key} is {self.lowest} after at most {self.highest} increments")

        return finish


class Clients:
    def __init__(self, worlds, events, plan):
        self._worlds, self._events, self._plan, self._numbers = worlds, events, plan, count()
        self.counters = defaultdict(Counter)
        self.lives_until = {}
        """The earliest time at which each key with a TTL may be missing."""
        self.pushed, self.popped, self.open_pops = set(), set(), 0
        self.stopped, self.moved = False, 0

    def step(self):
        rng = self._events.rng
        if not self.stopped:
            self._events.after(self._events.between(1, 6 * MS), self.step)
            process = rng.choice(rng.choice(self._worlds()).endpoints).process
            if process is not None and hasattr(process, "redis"):
                actions = self.count, self.count, self.count_natively, self.expire, self.check_ttl, self.queue
                rng.choice(actions)(process, rng.randrange(KEYS))

    def send(self, process, command, finish):
        def on_reply(reply):
            connection.close()
            if not isinstance(reply, hiredis.ReplyError):
                finish(reply)
            elif (code := str(reply).split()[0]) in ("MOVED", "LOADING", "NOTDONE", "MISCONF", "UNCERTAIN"):
                self.moved += code == "MOVED"
                finish(UNKNOWN if code == "UNCERTAIN" else NOT_DONE)
            else:
                raise Violation(f"{command:.40} fails with {reply}")

        connection = Connection(process, process.while_alive(on_reply))
        connection.send([command])

    def count(self, process, number):
        key = f"counter:{number}"
        command, increment = self._events.rng.choice([
            (f"GET {key}", 0), (f"INCR {key}", 1), (f"EVAL \"return redis.call('INCR', '{key}')\" 0", 1),
            (f"HSET hash:{number} {next(self._numbers) % 20} {'x' * 300}", None),
        ])  # fmt: skip
        self.send(process, command, (lambda _: None) if increment is None else self.counters[key].begin(key, increment))

    def count_natively(self, process, number):
        key, increment = f"counter:{number}", self._events.chance(0.5)
        finish = self.counters[key].begin(key, increment)

        def deliver(status, flags, revision, payload):
            if status > Status.KEY_NOT_FOUND:
                finish(UNKNOWN if status == Status.OUTCOME_UNKNOWN else NOT_DONE)
            else:
                finish(decode_number(payload) if increment else payload[RECORD_HEADER_BYTES:])

        if increment:
            process.ask(Opcode.INCR, encode_command(Kind.ENTRY_INCR, key.encode(), encode_number(1)), deliver)
        else:
            process.ask(Opcode.GET, encode_get(key.encode()), deliver)

    def expire(self, process, number):
        key, ttl_ms = f"ttl:{next(self._numbers)}", self._events.between(100, 2000)
        until = self._events.now + (ttl_ms / self._plan.clock_rates[1] - 3 * WALL_ERROR_MS) * MS
        self.send(process, f"SET {key} 1 PX {ttl_ms}", lambda reply: reply == "OK" and self._lives(key, until))

    def _lives(self, key, until):
        self.lives_until = {name: at for name, at in self.lives_until.items() if at > self._events.now} | {key: until}

    def check_ttl(self, process, number):
        def finish(key, until, exists):
            if exists == 0 and self._events.now < until:
                raise Violation(f"early expiry: {key} is missing {(until - self._events.now) // MS} ms too soon")

        if self.lives_until:
            key, until = self._events.rng.choice(list(self.lives_until.items()))
            self.send(process, f"EXISTS {key}", partial(finish, key, until))

    def queue(self, process, number):
        if self._events.chance(0.5):
            job = str(next(self._numbers))
            self.send(process, f"RPUSH queue:{number} {job}", lambda reply: type(reply) is int and self.pushed.add(job))
        else:
            self.open_pops += 1
            self.send(process, f"BLPOP queue:{number} 0.3", self._on_pop)

    def _on_pop(self, reply):
        self.open_pops -= reply is not UNKNOWN
        if isinstance(reply, list):
            self.receive(reply[1:])

    def receive(self, jobs):
        if self.popped.intersection(jobs):
            raise Violation(f"repeated write: one of {jobs} was popped before")
        self.popped.update(jobs)
