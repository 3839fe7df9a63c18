"""Compares the engine with a real Redis on seeded random commands. The `compare` fixture is the entry point:

    def command(rng):
        return rng.choice([["sadd", "key", rng.randrange(9)], ["smembers", "key"]])

    @installed
    @pytest.mark.parametrize("seed", seeds(20))
    def test_sets(compare, seed):
        compare(command, seed, normalise={"smembers": unordered})

Commands run in RESP2 and RESP3, singly and in transactions. A blocking command may find nothing: Redis then gets it in
a transaction, where it does not wait. The final contents are compared too, and deleting them must free all pages.
With `events=True`, so are the keyspace events. Each write must invalidate the cached keys that it does in Redis.
"""

import random
import re
import struct
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations.command_table import COMMANDS
from fastkv._core.redis.footprint import Footprint
from fastkv._core.state.changes.changed_keys import ChangedKeys
from fastkv._core.state.changes.key_events import KeyEvent
from tests.api.redis.real_redis import RealRedis, installed
from tests.core.redis.local import LocalEngine, words

__all__ = ["Comparison", "Parsed", "installed", "kind_only", "parse", "unordered", "unordered_pairs", "within"]

DATABASES = 16
SUBSCRIBER, CACHE = 1, 9
HAS_LEASE = 0x02
NOT_AN_INT64 = re.compile(rb"-?(\d+\.\d+|\d(\.\d+)?e[+-]\d+|\d{19,})")


class Parsed(NamedTuple):
    """A reply: its RESP type byte, and its text, or the list of its elements. Maps are flat. A null has None."""

    kind: bytes
    value: Any


Normaliser = Callable[[Parsed], Any]
"""Turns a reply that is not an error into what is compared."""


def parse(reply: bytes) -> Parsed:
    """Parse exactly one reply."""
    parsed, end = _parse_at(reply, 0)
    assert end == len(reply), f"not exactly one reply: {reply[:200]!r}"
    return parsed


def _parse_at(reply: bytes, at: int) -> tuple[Parsed, int]:
    end = reply.index(b"\r\n", at)
    kind, line, at = reply[at : at + 1], reply[at + 1 : end], end + 2
    if kind == b"_" or (kind in b"$*" and line == b"-1"):
        return Parsed(kind, None), at
    if kind in b"+-:,#(":
        return Parsed(kind, line), at
    if kind in b"$=":
        return Parsed(kind, reply[at : at + int(line)]), at + int(line) + 2
    elements = []
    for _ in range(int(line) * (2 if kind == b"%" else 1)):
        element, at = _parse_at(reply, at)
        elements.append(element)
    return Parsed(kind, elements), at


def unordered(reply: Parsed) -> Parsed:
    """Ignore the order of an aggregate's elements."""
    return Parsed(reply.kind, sorted(reply.value, key=repr)) if isinstance(reply.value, list) else reply


def unordered_pairs(reply: Parsed) -> Parsed:
    """Ignore the order of the pairs in a map or a flat array."""
    if not isinstance(reply.value, list):
        return reply
    return unordered(Parsed(reply.kind, list(zip(reply.value[::2], reply.value[1::2], strict=True))))


def same_spelling(reply: Parsed) -> Parsed:
    """Compare scores by value: Redis' algorithm sometimes writes other digits than the shortest. See test_reply.py."""
    if isinstance(reply.value, list):
        return Parsed(reply.kind, [same_spelling(each) for each in reply.value])
    return Parsed(reply.kind, b"%a" % float(reply.value)) if NOT_AN_INT64.fullmatch(reply.value or b"") else reply


def kind_only(reply: Parsed) -> Any:
    """Compare only the type of a reply, and whether it is null."""
    return reply.kind, reply.value is None


@dataclass(eq=False)
class _About:
    number: int
    tolerance: int

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _About) and abs(self.number - other.number) <= self.tolerance

    __hash__ = None     # type: ignore[assignment]


def within(tolerance: int) -> Normaliser:
    """Let integers that are not negative differ by `tolerance`, because the two clocks are read at different times."""
    return lambda reply: _About(int(reply.value), tolerance) if reply.kind == b":" and int(reply.value) >= 0 else reply


CONTENTS: dict[bytes, tuple[list[bytes], Normaliser | None]] = {
    b"string": ([b"get"], None),
    b"list": ([b"lrange", b"0", b"-1"], None),
    b"hash": ([b"hgetall"], unordered_pairs),
    b"set": ([b"smembers"], unordered),
    b"zset": ([b"zrange", b"0", b"-1", b"withscores"], None),
    b"stream": ([b"xrange", b"-", b"+"], None),
}
"""For each type, the command that reads a whole key, without the key."""


def events_in(body: bytes) -> list[tuple[bytes, bytes]]:
    """Return the channel and the key of each keyspace event in an entry; see `_core/state/effects.pyx`."""
    found, at = [], 20
    while at < 20 + int.from_bytes(body[16:20], "little"):
        _, flags, _, event, key_bytes, data_bytes = struct.unpack_from("<BBBBII", body, at)
        at += 12 + (8 if flags & HAS_LEASE else 0)
        key = body[at : at + key_bytes]
        at += key_bytes + data_bytes
        if event:
            db, key = (key[1], key[2:]) if key[0] == 0xFF else (0, key)
            name = KeyEvent(event).name.lower().removeprefix("event_").replace("xgroup_", "xgroup-")
            found.append((f"__keyevent@{db}__:{name}".encode(), key))
    return found


def shorten(thing: object, length: int = 300) -> str:
    text = repr(thing)
    return text if len(text) <= length else f"{text[:length]}… ({len(text)} characters)"


class Comparison:
    """An empty engine and an emptied Redis, which receive the same commands.

    A key of `normalise` is a command's name, or its name and subcommand, in lower case.
    """

    def __init__(self, redis: RealRedis, seed: int, normalise: Mapping[str, Normaliser] | None = None) -> None:
        self.local, self.redis, self.seed = LocalEngine(databases=DATABASES), redis, seed
        self.db, self.protocol = 0, 2
        self._normalise = normalise or {}
        self._recent: deque[str] = deque(maxlen=15)
        self._events: list[tuple[bytes, bytes]] | None = None
        redis(b"reset")
        redis(b"config", b"set", b"notify-keyspace-events", b"")
        redis(b"flushall")

    def compare_events(self) -> None:
        """Compare the keyspace events of all further commands too."""
        events = self._events = []
        self.local.on_entry = lambda entry: events.extend(events_in(entry.entries()[0].body))
        # This also discards the events that a failed comparison has left.
        self.redis.until(b"*\r\n:1\r\n", [b"psubscribe", b"__keyevent@*"], connection=SUBSCRIBER)
        self.redis(b"config", b"set", b"notify-keyspace-events", b"EA")

    def run(self, generate: Callable[[random.Random], Sequence[Any]], count: int) -> None:
        """Compare about `count` commands from `generate`, which returns one as a list of bytes, strings and numbers."""
        rng, follower = random.Random(self.seed), self.local.follower
        start = [b"reset"], [b"hello", b"3"], b"client tracking on bcast".split(), [b"ping"]
        self.redis.until(b"+PONG\r\n", *start, connection=CACHE)
        for step in range(count):
            if step % 20 == 0:
                self.protocol = 5 - self.protocol
                self.redis(b"hello", b"%d" % self.protocol)
            revision, state_hash, follower.effects.footprints = follower.revision, follower.state_hash, []
            if rng.random() < 0.05:
                commands = [words(generate(rng)) for _ in range(rng.randint(1, 5))]
                self.transaction(commands)
            else:
                commands = [words(generate(rng))]
                self.command(commands[0])
            # Redis also invalidates after some commands that change nothing.
            is_change = len(commands) == 1 and follower.state_hash != state_hash
            self._check_invalidations(revision, commands[0] if is_change else [])
            if self._events is not None:
                self._check_events(self._events)
        self.redis(b"config", b"set", b"notify-keyspace-events", b"")

    def command(self, command: list[bytes], normaliser: Normaliser | None = None) -> None:
        """Compare one command."""
        if not self._has_valid_arity(command):
            return
        if COMMANDS[command[0].lower()].traits & (CommandTrait.NESTED | CommandTrait.LOCAL):
            self.transaction([command])
            return
        self._note(command)
        ours = self.local(*command, db=self.db, protocol=self.protocol)
        if ours is not None:
            self._check(command, parse(ours), parse(self.redis(*command)), normaliser)
            return
        self.local.executor.remove(lambda job: True)
        (real,) = self._real_transaction([command])
        assert real.value is None, self._report("blocked", real)

    def transaction(self, commands: list[list[bytes]]) -> None:
        """Compare a transaction."""
        commands = [command for command in commands if self._has_valid_arity(command)]
        for command in ([b"multi"], *commands, [b"exec"]):
            self._note(command)
        ours = self.local.multi(*commands, db=self.db, protocol=self.protocol)
        real = self._real_transaction(commands)
        assert isinstance(ours, list), self._report(ours, real)
        for command, our_reply, real_reply in zip(commands, ours, real, strict=True):
            self._check(command, parse(our_reply), real_reply)
            if command[0].lower() == b"select" and real_reply.kind == b"+":
                self.db = int(command[1])

    def finish(self) -> None:
        """Compare and delete all keys, and check that nothing remains."""
        for self.db in range(DATABASES):
            self.redis(b"select", b"%d" % self.db)
            for _, key in parse(self.redis(b"keys", b"*")).value:
                (name, *rest), normaliser = CONTENTS[parse(self.redis(b"type", key)).value]
                if name in COMMANDS:
                    self.command([name, key, *rest], normaliser)
                self.command([b"pttl", key], within(60_000))
                self.command([b"del", key])
        assert self.local.table.user_key_count == 0, self._report("further keys", "none")
        assert self.local.private_records <= 1, self._report("leaked pages", "none")        # the last collection ID

    def _has_valid_arity(self, command: list[bytes]) -> bool:
        """Return whether a node would pass the command to the engine. If not, check that Redis rejects it too."""
        arity = COMMANDS[command[0].lower()].arity
        if len(command) == arity or 0 < -arity <= len(command):
            return True
        self._note(command)
        real = self.redis(*command)
        assert real.startswith(b"-ERR wrong number of arguments"), self._report("wrong number of arguments", real)
        return False

    def _real_transaction(self, commands: list[list[bytes]]) -> list[Parsed]:
        """Return the replies. A command that Redis refuses to queue, such as an unknown subcommand, has its error."""
        self.redis(b"multi")
        queued = [parse(self.redis(*command)) for command in commands]
        replies = parse(self.redis(b"exec"))
        if replies.kind == b"*":
            return replies.value
        accepted = [command for command, reply in zip(commands, queued, strict=True) if reply.kind == b"+"]
        assert len(accepted) < len(commands), self._report("a transaction", replies)
        rest = iter(self._real_transaction(accepted))
        return [next(rest) if reply.kind == b"+" else reply for reply in queued]

    def _note(self, command: list[bytes]) -> None:
        self.local.now_ms = max(self.local.now_ms, int(time.time() * 1000))
        self._recent.append(shorten([word[:40] for word in command[:30]]))

    def _check(self, command: list[bytes], ours: Parsed, real: Parsed, normaliser: Normaliser | None = None) -> None:
        names = [b" ".join(command[:count]).lower().decode("latin-1") for count in (2, 1)]
        normaliser = normaliser or self._normalise.get(names[0]) or self._normalise.get(names[1])
        if ours != real and COMMANDS[command[0].lower()].group == "sorted-set":
            ours, real = same_spelling(ours), same_spelling(real)
        is_same = ours == real
        if not is_same and normaliser and b"-" not in (ours.kind, real.kind):
            is_same = normaliser(ours) == normaliser(real)
        assert is_same, self._report(ours, real) + f"\ncommand: {shorten(command)}"

    def _check_invalidations(self, revision: int, arguments: list[bytes]) -> None:
        """Check that a follower sees each flush, and the change of each argument that Redis has invalidated."""
        messages, at, real = self.redis.until(b"+PONG\r\n", [b"ping"], connection=CACHE), 0, set()
        while messages.startswith(b">", at):
            message, at = _parse_at(messages, at)
            real |= {key.value for key in message.value[1].value or [message.value[1]]}
        follower = self.local.follower
        ours = {key for _, key in ChangedKeys(follower.history, revision).take(follower.revision, (), (b"",), 1 << 30)}
        has_flushed = any(Footprint.decode(data).has_flushed for _, data in follower.effects.footprints)
        assert has_flushed == (None in real), self._report(f"flushed: {has_flushed}", real)
        for key in real.intersection(arguments) - ours:     # Redis deletes a key with a past deadline only later
            assert self.redis(b"exists", key) == b":0\r\n", self._report(ours, real)

    def _check_events(self, ours: list[tuple[bytes, bytes]]) -> None:
        messages, at, real = self.redis.messages(SUBSCRIBER), 0, []
        while at < len(messages):
            message, at = _parse_at(messages, at)
            real.append((message.value[2].value, message.value[3].value))
        assert ours == real, self._report(ours, real)
        ours.clear()

    def _report(self, ours: object, real: object) -> str:
        header = f"seed {self.seed}, RESP{self.protocol}, database {self.db}; the last commands:"
        return "\n".join([header, *self._recent, f"fastkv: {shorten(ours, 1000)}", f"Redis:  {shorten(real, 1000)}"])
