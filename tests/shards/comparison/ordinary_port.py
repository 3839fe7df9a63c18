"""Compares a connection to the ordinary port of shards with Redis, on the random commands of `tests/core/redis/`.

The node gets the commands first, singly or as a pipeline. Redis then gets those that the node has not refused with
CROSSSLOT, so a refusal that has changed something shows in later replies, or in the final contents.
"""

import random
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

from fastkv._core.redis.declarations.command_table import COMMANDS
from fastkv._core.redis.encoding.argument_list import Arguments
from fastkv.model.shard_map import slot_of
from tests.api.redis.client import Client
from tests.api.redis.real_redis import RealRedis
from tests.core.redis.differential import CONTENTS, DATABASES, Comparison, Normaliser, Parsed, parse, unordered, within
from tests.core.redis.local import words
from tests.reference.resp import read_reply

Words = list[bytes]
MULTI, EXEC = [b"multi"], [b"exec"]
ON_ALL_SHARDS = {"scan", "keys", "dbsize", "randomkey", "flushdb", "flushall", "function"}
CALL = re.compile(rb"redis\.p?call[(,](.*?)\)")
GETKEYS = 1
"""The connection to Redis that finds the keys of a command."""


def literal(call: bytes) -> Words:
    """Return the words of a script's call. An expression stays as it is written."""
    return [word.strip(b" '") for word in call.split(b",")]


def is_cross_slot(reply: Parsed) -> bool:
    return reply.kind == b"-" and reply.value.startswith(b"CROSSSLOT ")


def without_waiting(command: Words) -> Words:
    """Shorten a valid timeout to a millisecond."""
    declared = COMMANDS[command[0].lower()]
    at = declared.find_timeout(Arguments(command)) if declared.timeout_at else 0
    if 0 < at < len(command) and command[at].replace(b".", b"", declared.group != "stream").isdigit():
        command[at] = b"1" if declared.group == "stream" else b"0.001"
    return command


class PortComparison(Comparison):
    """With a `tag`, all keys get it as a prefix, so that commands on several keys are executed too."""

    def __init__(
        self, client: Client, redis: RealRedis, seed: int, normalise: Mapping[str, Normaliser] | None, tag: str = ""
    ) -> None:
        super().__init__(redis, seed, normalise)
        self.client, self._tag = client, tag.encode()
        self._transaction: list[Words] | None = None
        """The commands since MULTI, including refused ones."""
        self._queued: list[Words] = []
        self.pipeline([[b"flushall"], [b"function", b"flush"]])
        self.pipeline([[b"select", b"0"]])      # a first SELECT that fails differs from Redis

    def run(self, generate: Callable[[random.Random], Sequence[Any]], count: int) -> None:
        rng, pipeline, length = random.Random(self.seed), [], 1
        for step, request in enumerate(self._requests(generate, rng, count)):
            if step % 20 == 0:
                self.pipeline(pipeline)
                pipeline, self.protocol = [], 5 - self.protocol
                self.client("hello", self.protocol), self.redis(b"hello", b"%d" % self.protocol)
            pipeline += request
            if len(pipeline) >= length or request[0][0].lower() == b"scan":
                self.pipeline(pipeline)
                pipeline, length = [], rng.choice([1, 1, 1, 1, 2, 5, 20])
        self.pipeline(pipeline)

    def _requests(self, generate: Callable, rng: random.Random, count: int) -> Iterator[list[Words]]:
        def command() -> Words:
            found = without_waiting(words(generate(rng)))
            keys = self._keys_of(found) if self._tag else ()
            return [found[0], *(self._tag + word if word in keys else word for word in found[1:])]

        def is_queued_alike(queued: Words) -> bool:
            """Any node reports an invalid subcommand only at EXEC."""
            return queued[0].lower() not in (b"object", b"memory", b"xinfo", b"xgroup") or bool(self._keys_of(queued))

        for _ in range(count):
            if rng.random() < 0.1:
                yield [MULTI, *filter(is_queued_alike, [command() for _ in range(rng.randint(1, 4))]), EXEC]
            else:
                yield [command()]

    def pipeline(self, commands: list[Words]) -> None:
        """Compare commands that the node receives in one piece."""
        self.client.send(*map(tuple, commands))
        for command, ours in [(command, parse(read_reply(self.client.input))) for command in commands]:
            self._note(command)
            if self._transaction is not None and command != EXEC:
                self._transaction.append(command)
            if is_cross_slot(ours):
                self._refuse(command, ours)
            else:
                self._execute(command, ours)
            if command in (MULTI, EXEC):
                self._transaction, self._queued = [] if command == MULTI else None, []

    def _refuse(self, command: Words, ours: Parsed) -> None:
        assert self._may_cross(self._transaction or [command]), self._report(ours, "the keys have one slot")
        self.redis(b"discard" if command == EXEC else b"unknown")       # the latter makes a transaction fail

    def _execute(self, command: Words, ours: Parsed) -> None:
        real = parse(self.redis(*command))
        if command == EXEC and ours.kind == real.kind == b"*":
            for each in zip(self._queued, ours.value, real.value, strict=True):
                self._compare(*each)
        elif command in (MULTI, EXEC):
            assert ours == real, self._report(ours, real)
        elif self._transaction is not None:
            assert ours == real, self._report(ours, real)
            self._queued += [command] * (real.kind == b"+")
        else:
            self._compare(command, self._whole_scan(command, ours), real)

    def _compare(self, command: Words, ours: Parsed, real: Parsed) -> None:
        self._check(command, ours, real)
        if command[0].lower() == b"select" and real.kind == b"+":
            self.db = int(command[1])

    def _whole_scan(self, command: Words, reply: Parsed) -> Parsed:
        """Join the pages of a SCAN, which has at least one for each shard."""
        while command[0].lower() == b"scan" and reply.kind == b"*" and reply.value[0].value != b"0":
            cursor, keys = parse(self.client.raw(command[0], reply.value[0].value, *command[2:])).value
            reply = Parsed(b"*", [cursor, Parsed(b"*", reply.value[1].value + keys.value)])
        return reply

    def _keys_of(self, command: Words) -> list[bytes]:
        found = parse(self.redis(b"command", b"getkeys", *command, connection=GETKEYS))
        return [key.value for key in found.value] if found.kind == b"*" else []

    def _may_cross(self, commands: list[Words]) -> bool:
        """Return whether the commands may use several slots. Redis knows their declared keys."""
        names = {command[0].lower().decode() for command in commands}
        if self._transaction and names & ON_ALL_SHARDS:
            return True
        if names & {"sort", "sort_ro"} and any(b"*" in word or word == b"store" for word in chain(*commands)):
            return True     # Redis' GETKEYS omits the patterns, and the invalid STORE of SORT_RO
        if not self._transaction and names & {"mget", "exists", "touch", "del", "unlink"}:
            return False
        keys = [key for command in commands for key in self._keys_of(command)]
        scripts = [command[1] for command in commands if command[0] == b"eval"]
        if any(literal(call)[0].decode() in ON_ALL_SHARDS for script in scripts for call in CALL.findall(script)):
            return True
        literals = [key for script in scripts for call in CALL.findall(script) for key in self._keys_of(literal(call))]
        return len({slot_of(key) for key in keys + literals}) > 1

    def finish(self) -> None:
        """Compare the contents of all databases."""
        contents = {name.decode(): each for (name, *_), each in CONTENTS.values() if each}
        self._normalise = {**self._normalise, **contents, "keys": unordered, "pttl": within(60_000)}
        for db in range(DATABASES):
            self.pipeline([[b"select", b"%d" % db], [b"keys", b"*"]])
            for _, key in parse(self.redis(b"keys", b"*")).value:
                name, *rest = CONTENTS[parse(self.redis(b"type", key)).value][0]
                self.pipeline([[name, key, *rest], [b"pttl", key]])
