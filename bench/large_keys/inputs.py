"""The data that the cases name in placeholders. Both servers get the same, because it is seeded."""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import batched, chain
from typing import Any, NamedTuple

from bench.growth import fixtures
from bench.growth.cases import Axis

Command = Sequence[Any]
PART = 1000
"""The most elements that one command adds."""
SKETCHES = 30
BYTES_PER_ELEMENT = 10
"""Strings are as many times longer than collections."""


class Shape(NamedTuple):
    """A kind of member. Collections of the longest have only one `share`th of the elements."""

    member: Callable[[random.Random], bytes]
    share: int = 1


SHAPES = {
    "short": Shape(lambda rng: b"user:%x" % rng.getrandbits(rng.randint(36, 60))),
    "integer": Shape(lambda rng: b"%d" % rng.getrandbits(48)),
    "long": Shape(lambda rng: b"https://example.com/" + rng.randbytes(rng.randint(20, 60)).hex().encode()),
    "kilobyte": Shape(lambda rng: rng.randbytes(1000), share=10),
}


def _flat(rows: Iterable[Iterable[Any]]) -> list[Any]:
    return list(chain.from_iterable(rows))


def _add(name: str, key: str, rows: Iterable[Iterable[Any]]) -> Iterator[Command]:
    return ([name, key, *_flat(part)] for part in batched(rows, PART, strict=False))


class Inputs:
    """The placeholders for one shape. Those of `bench.growth` are valid too, and have no shape.

    A key that ends in `_b` shares half of its members with that in `_a`. One in `_few` has a hundredth of them.
    """

    def __init__(self, shape: str, elements: int) -> None:
        self._shape, self._elements = SHAPES[shape], elements
        self._count = elements // self._shape.share

    @cached_property
    def _members(self) -> list[bytes]:
        rng = random.Random(1)
        return [self._shape.member(rng) for _ in range(2 * self._count)]

    def _of(self, name: str) -> list[bytes]:
        count = self._count
        part = {"a": slice(count), "b": slice(count // 2, count // 2 + count), "few": slice(0, count, 100)}
        return self._members[part[name.rpartition("_")[2]]]

    def _scored(self, members: Sequence[bytes]) -> list[tuple[Any, bytes]]:
        """Pair the members with scores, which are integers only if the members are."""
        rng = random.Random(members[0])
        return [(rng.randrange(10**9) / (1 if member.isdigit() else 1000), member) for member in members]

    def _located(self, members: Sequence[bytes]) -> list[tuple[float, float, bytes]]:
        rng = random.Random(members[0])
        return [(round(rng.uniform(0, 10), 6), round(rng.uniform(40, 50), 6), member) for member in members]

    @cached_property
    def arguments(self) -> Mapping[str, Any]:
        """The placeholders that are not keys. A list stands for many arguments: a tenth of a collection."""
        count = self._count // 10
        old, new = self._members[: self._count : 10], self._members[-count:]
        keys = [b"key:" + member for member in old]
        return {
            "all": self._count,
            "tenth": count,
            "most": self._count * 9 // 10,
            "last": self._members[self._count - 1],
            "old": old,
            "new": new,
            "new_fields": _flat(zip(new, old, strict=False)),
            "new_scores": _flat(self._scored(new)),
            "old_scores": _flat(self._scored(old[::-1])),
            "new_points": _flat(self._located(new)),
            "ids": [f"{number + 1}-0" for number in range(count)],
            "old_keys": keys,
            "new_keys": [b"new:" + member for member in new],
            "new_pairs": _flat((b"new:" + member, member) for member in new),
            "bit_fields": _flat(("GET", "u16", f"#{number}") for number in range(count)),
            "sketches": [f"sketch:{number}" for number in range(SKETCHES)],
        }

    def value(self, name: str) -> Any:
        """Return what a placeholder stands for."""
        if name in fixtures.FIXTURES:
            return fixtures.value_of(name, self._size(name))
        return self.arguments.get(name, name)

    def _size(self, name: str) -> int:
        return self._elements * (BYTES_PER_ELEMENT if fixtures.FIXTURES[name].axis == Axis.VALUE else 1)

    def build(self, name: str) -> Iterator[Command]:
        """Yield the commands that create the data of a placeholder."""
        if name in fixtures.FIXTURES:
            steps = fixtures.FIXTURES[name].build(self.value(name), self._size(name))
            yield from ([step.operation, *step.arguments] for step in steps)
        elif name == "sketches":
            for number, key in enumerate(self.value(name)):
                yield from _add("PFADD", key, zip(range(number, 10_000 * SKETCHES, SKETCHES), strict=True))
        elif name in ("keys", "old_keys", "other_db"):
            yield ["SELECT", int(name == "other_db")]
            for part in batched(self._of("a"), PART, strict=False):
                yield ["MSET", *_flat((b"key:" + member, len(member)) for member in part)]
            yield ["SELECT", 0]
        elif name not in self.arguments:
            yield from self._build_key(name)

    def _build_key(self, key: str) -> Iterator[Command]:
        members, rng = self._of(key), random.Random(key)
        match key.rpartition("_")[0]:
            case "list":
                yield from _add("RPUSH", key, zip(members, strict=True))
            case "numbers":
                yield from _add("RPUSH", key, ((score,) for score, _ in self._scored(members)))
            case "set":
                yield from _add("SADD", key, zip(members, strict=True))
            case "hash":
                yield from _add("HSET", key, zip(members, reversed(members), strict=True))
            case "zset":
                yield from _add("ZADD", key, self._scored(members))
            case "lex":
                yield from _add("ZADD", key, ((0, member) for member in members))
            case "geo":
                yield from _add("GEOADD", key, self._located(members))
            case "bits":
                yield ["SET", key, rng.randbytes(self._elements * BYTES_PER_ELEMENT)]
            case "zeros":
                yield ["SETBIT", key, 8 * self._elements * BYTES_PER_ELEMENT, 1]
            case "text":
                yield ["SET", key, bytes(rng.choices(b"ACGT", k=self._elements // 100))]
            case "stream" | "delivered" as kind:
                yield from (["XADD", key, f"{i + 1}-0", "n", i, "m", member] for i, member in enumerate(members))
                yield ["XGROUP", "CREATE", key, "g", 0]
                if kind == "delivered":
                    yield ["XREADGROUP", "GROUP", "g", "c", "STREAMS", key, ">"]
            case _:
                raise ValueError(f"unknown placeholder {key}")
