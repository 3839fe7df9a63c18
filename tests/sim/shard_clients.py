"""Clients that send each request to any node of any cluster, and check each result as it arrives.

Most Redis clients use the ordinary port, which forwards their commands. The others get MOVED.
"""

from collections import defaultdict, deque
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
from tests.sim.shard_observers import Cache, Subscriber

KEYS = 8
ABORTED = "EXECABORT Transaction discarded because of: "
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
        self.marks, self.unseen = defaultdict(dict), []
        """The outcome of each token's increment by its hash, and the tokens that a later command has not found."""
        self.stopped, self.moved, self.errors = False, 0, []
        self.subscriber = Subscriber(self.send, events.rng)
        self.cache = Cache([f"counter:{number}" for number in range(KEYS)], events.rng)

    def step(self):
        rng = self._events.rng
        if not self.stopped:
            self._events.after(self._events.between(1, 6 * MS), self.step)
            process = rng.choice(rng.choice(self._worlds()).endpoints).process
            if process is not None and hasattr(process, "redis"):
                actions = self.count, self.count, self.count_natively, self.expire, self.check_ttl, self.queue
                actions += self.queue, self.pipeline, self.check_order
                rng.choice(actions)(process, rng.randrange(KEYS))
                if self._events.chance(0.4) and not process.state.table.shard.position:     # a standby holds clients
                    rng.choice([self.subscriber, self.cache]).step(process)

    def send(self, process, command, finish):
        self.send_pipeline(process, [(command, finish)], is_forwarded=self._events.chance(0.75))

    def send_pipeline(self, process, steps, *, is_forwarded=True):
        """Send commands on a new connection. Each has a function that gets its reply, NOT_DONE or UNKNOWN."""
        waiting = deque(steps)

        def on_reply(reply):
            command, finish = waiting.popleft()
            if not waiting:
                connection.close()
            if not isinstance(reply, hiredis.ReplyError):
                finish(reply)
            elif (code := str(reply).removeprefix(ABORTED).split()[0]) == "MOVED" and not is_forwarded:
                self.moved += 1
                finish(NOT_DONE)
            elif code in ("LOADING", "NOTDONE", "MISCONF", "UNCERTAIN"):
                self.errors += [str(reply)] if is_forwarded else []
                finish(UNKNOWN if code == "UNCERTAIN" else NOT_DONE)
            else:
                raise Violation(f"{command:.40} fails with {reply}")

        connection = Connection(process, process.while_alive(on_reply))
        if not is_forwarded:
            connection.keep_to_one_shard()
        connection.send([command for command, _ in steps])

    def _mark(self, number):
        """Return a token, and a command that counts how often it is executed, with the function for its reply."""
        key, token = f"marks:{number}", str(next(self._numbers))

        def finish(reply):
            if reply not in (1, NOT_DONE, UNKNOWN):
                raise Violation(f"repeated write: {key} has counted {token} {reply} times")
            self.marks[key][token] = reply

        self.marks[key][token] = UNKNOWN
        return token, (f"HINCRBY {key} {token} 1", finish)

    def check_marks(self, key, stored):
        """Compare the fields of a hash in the end with the replies."""
        for token, reply in self.marks[key].items():
            if stored.get(token) not in {1: ["1"], NOT_DONE: [None], UNKNOWN: ["1", None]}[reply]:
                kind = "lost" if token not in stored else "repeated" if stored[token] != "1" else "refused but executed"
                raise Violation(f"{kind} write: {key} has counted {token} {stored.get(token, 0)} times")

    def pipeline(self, process, number):
        """Write to several shards. A client that sees the last write must find the earlier ones that have succeeded."""
        rng, steps, tokens = self._events.rng, [], []
        for each in rng.choices(range(KEYS), k=rng.randint(1, 4)):
            token, step = self._mark(each)
            tokens.append(f"marks:{each}={token}")
            if self._events.chance(0.2):
                steps += self._transaction(*step)
            else:
                steps.append(step)
            if self._events.chance(0.3):
                steps.append(self._read_mark(f"marks:{each}", token))
        self.send_pipeline(process, [*steps, (f"SET last:{number} {rng.choice(tokens)}", lambda _: None)])

    def _transaction(self, command, finish):
        on_exec = lambda reply: finish(reply[0] if isinstance(reply, list) else reply)  # noqa: E731
        return [("MULTI", lambda _: None), (command, lambda _: None), ("EXEC", on_exec)]

    def _read_mark(self, key, token):
        def finish(reply):
            if reply is None:
                self.unseen.append((key, token))

        return f"HGET {key} {token}", finish

    def check_order(self, process, number):
        def finish(reply):
            if isinstance(reply, str) and process.alive:
                self.send_pipeline(process, [self._read_mark(*reply.split("="))])

        self.send(process, f"GET last:{number}", finish)

    def check_unseen(self):
        """Check that a write was missing only if it has failed, although a later command had been executed."""
        for key, token in self.unseen:
            if self.marks[key][token] == 1:
                raise Violation(f"reordered write: {token} was not in {key} after a later command of its pipeline")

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
