"""The data that cases name in placeholders. It is built on first use, at the size that is being measured."""

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from bench.growth.cases import Axis, Case, Step, redis

PART = 1000
"""The most elements that one request adds."""
TTL_S = 86_400
KEYS_PER_LEASE = 100
"""The store has one lease for this many keys."""
LEASE_ID = 1 << 40
"""Adding its number of keys gives the ID of `{lease}`. The store's leases have lower IDs."""


class Fixture(NamedTuple):
    """The value of a placeholder, and the requests that create its data, by size. The default value is a key."""

    axis: Axis
    build: Callable[[Any, int], Iterator[Step]] = lambda name, size: iter(())
    value: Callable[[int], Any] | None = None


def _once(line: str) -> Callable[[str, int], Iterator[Step]]:
    """Return a builder that runs commands, in which `KEY` is the key and `VALUE` a value of the size."""

    def build(key: str, size: int) -> Iterator[Step]:
        for step in redis(line):
            words = [{"KEY": key, "VALUE": b"v" * size}.get(word, word) for word in step.arguments]
            yield step._replace(arguments=words)

    return build


def _each(command: str, before: str = "", after: str = "") -> Callable[[str, int], Iterator[Step]]:
    """Return a builder that runs a command for each `i` below the size. `m` is `i` as a member, in the same order."""
    script = f"for i = tonumber(ARGV[1]), ARGV[2] - 1 do local k, m = KEYS[1], ('m%07d'):format(i) {command} end"

    def build(key: str, size: int) -> Iterator[Step]:
        yield from _once(before)(key, 0)
        for first in range(0, size, PART):
            yield Step("redis", "EVAL", [script, 1, key, first, min(first + PART, size)], {})
        yield from _once(after)(key, 0)

    return build


def _lease(lease_id: int, size: int) -> Iterator[Step]:
    yield Step("etcd", "Lease/LeaseGrant", (), {"ID": lease_id, "TTL": TTL_S})
    for first in range(0, size, PART):
        puts = [{"key": f"leased:{size}:{i}", "lease": lease_id} for i in range(first, min(first + PART, size))]
        yield Step("etcd", "KV/Txn", (), {"success": [{"request_put": put} for put in puts]})


def _document(key: str, size: int) -> Iterator[Step]:
    fields = {"array": list(range(size)), "object": {}, "number": 0, "string": "", "boolean": True}
    template = json.dumps(fields).replace("{", "{{").replace("}", "}}")
    yield Step("redis", "JSON.SET", [key, "$", template], {})


def _store(prefix: str, size: int) -> Iterator[Step]:
    """Yield strings, every other one with a TTL, and leases."""
    put = f"redis.call('SET', k .. m, m) if i % 2 == 0 then redis.call('EXPIRE', k .. m, {TTL_S}) end"
    yield from _each(put)(prefix, size)
    for _ in range(size // KEYS_PER_LEASE):
        yield Step("etcd", "Lease/LeaseGrant", (), {"TTL": TTL_S})


_ADD_ENTRY = "redis.call('XADD', k, (i + 1) .. '-0', 'f', m)"
_ADD_FIELD = "redis.call('HSET', k, m, i)"
FIXTURES: Mapping[str, Fixture] = {
    "value": Fixture(Axis.VALUE, value=lambda size: b"v" * size),
    "string": Fixture(Axis.VALUE, _once("SET KEY VALUE")),
    "document": Fixture(Axis.COLLECTION, _document),
    "long_element": Fixture(Axis.VALUE, _once("RPUSH KEY a VALUE z")),
    "long_field": Fixture(Axis.VALUE, _once("HSET KEY a 1 long VALUE z 1")),
    "long_entry": Fixture(Axis.VALUE, _once("XADD KEY 1-0 f a ; XADD KEY 2-0 f VALUE ; XADD KEY 3-0 f z")),
    "n": Fixture(Axis.COLLECTION, value=lambda size: size),
    "half": Fixture(Axis.COLLECTION, value=lambda size: size // 2),
    "member": Fixture(Axis.COLLECTION, value=lambda size: f"m{size // 2:07d}"),
    "list": Fixture(Axis.COLLECTION, _each("redis.call('RPUSH', k, m)")),
    "hash": Fixture(Axis.COLLECTION, _each(_ADD_FIELD)),
    "ttl_hash": Fixture(Axis.COLLECTION, _each(f"{_ADD_FIELD} redis.call('HEXPIRE', k, {TTL_S} + i, 'FIELDS', 1, m)")),
    "set": Fixture(Axis.COLLECTION, _each("redis.call('SADD', k, m)")),
    "zset": Fixture(Axis.COLLECTION, _each("redis.call('ZADD', k, i, m)")),
    "lex": Fixture(Axis.COLLECTION, _each("redis.call('ZADD', k, 0, m)")),
    "geo": Fixture(Axis.COLLECTION, _each("redis.call('GEOADD', k, i % 300 / 10, math.floor(i / 300) / 10, m)")),
    "hll": Fixture(Axis.COLLECTION, _each("redis.call('PFADD', k, m)")),
    "stream": Fixture(Axis.COLLECTION, _each(_ADD_ENTRY, after="XGROUP CREATE KEY g $")),
    "pending": Fixture(
        Axis.COLLECTION, _each(_ADD_ENTRY, after="XGROUP CREATE KEY g 0 ; XREADGROUP GROUP g c STREAMS KEY >")
    ),
    "prefix": Fixture(Axis.COLLECTION, _each("redis.call('SET', k .. m, m)")),
    "lease": Fixture(Axis.COLLECTION, _lease, lambda size: LEASE_ID + size),
    "store": Fixture(Axis.STORE, _store, lambda size: "store:"),
}


def value_of(name: str, size: int) -> Any:
    """Return what a fixture's placeholder stands for. No key is a prefix of another fixture's."""
    value = FIXTURES[name].value
    return f"{name}:{size}:" if value is None else value(size)


def axis_of(case: Case) -> Axis | None:
    """Return the axis that a case's growth applies to, if it names a fixture."""
    axes = {FIXTURES[name].axis for name in case.placeholders if name in FIXTURES}
    if case.is_on_store:
        axes.add(Axis.STORE)
    if len(axes) > 1:
        raise ValueError(f"the case {case.name} has fixtures of several axes")
    return axes.pop() if axes else None
