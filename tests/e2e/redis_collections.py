"""Writes collections of every type and shape to Redis or fastkv, and reads them back for comparison."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import redis

from tests.framework.cluster import Node

DEADLINE_MS = 4_000_000_000_000
CELLS = [b"", b"\xff\0\r\n", "Zürich".encode(), b"x" * 70, b"y" * 5000, b"007"]
CELLS += [b"%d" % (sign << bits) for sign in (1, -1) for bits in (0, 7, 12, 15, 23, 31, 62)]
OWN_FIELDS = (b"radix", b"idmp", b"pids", b"iids")
"""The prefixes of the fields of XINFO STREAM that differ between servers."""


@contextmanager
def raw_redis(where: Node | str, **options: Any) -> Iterator[Any]:
    """Yield a function that executes a command on a node or at a URL, and returns the unparsed RESP2 reply."""
    url = where if isinstance(where, str) else f"redis://{where.endpoint}"
    with redis.Redis.from_url(url, protocol=2, socket_timeout=60, **options) as client:
        client.response_callbacks.clear()
        yield client.execute_command


def fill(call: Any, size: int = 1100) -> None:
    """Write small collections, and large ones of `size` elements."""
    large = CELLS + [b"element %d" % number for number in range(size)]
    for name, cells in {"mixed": CELLS, "small": CELLS[:3] + CELLS[5:], "numbers": CELLS[6:], "large": large}.items():
        call("RPUSH", f"list/{name}", *cells, cells[0])
        call("SADD", f"set/{name}", *cells)
        call("HSET", f"hash/{name}", *(each for cell in cells for each in (cell, cell[::-1])))
        scores = ["inf", "-inf", 0.1, 1e300, *range(-5, len(cells))]
        call("ZADD", f"zset/{name}", *(each for pair in zip(scores, cells, strict=False) for each in pair))
    call("EVAL", "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], i .. '-1', 'n', i) end", 1, "stream/large", size)
    call("XADD", "stream/large", f"{size + 1}-0", *CELLS)
    call("XGROUP", "CREATE", "stream/large", b"\xffgroup", 0)
    call("XREADGROUP", "GROUP", b"\xffgroup", "busy", "COUNT", size - 5, "STREAMS", "stream/large", ">")
    call("XCLAIM", "stream/large", b"\xffgroup", "other", 0, "9-1", "RETRYCOUNT", 7)
    call("XGROUP", "CREATECONSUMER", "stream/large", b"\xffgroup", "idle")
    call("XGROUP", "CREATE", "stream/large", "", "$")
    call("XDEL", "stream/large", "20-1")
    for key, kept in (("stream/large", size - 3), ("stream/trimmed", 1), ("stream/empty", 0)):
        if key != "stream/large":
            call("XADD", key, "5-5", "f", "v")
            call("XADD", key, "6-0", "f", "v")
            call("XGROUP", "CREATE", key, "group", 0)
            call("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", key, ">")
        call("XTRIM", key, "MAXLEN", kept)      # their entries stay pending
    for key in ("list/large", "hash/small"):
        call("PEXPIREAT", key, DEADLINE_MS)


def contents(call: Any, pattern: str = "*") -> dict[bytes, Any]:
    """Return each key's type, elements and approximate deadline."""
    found = {}
    for key in call("KEYS", pattern):
        kind = call("TYPE", key)
        found[key] = kind, _elements(call, kind, key), round(call("PEXPIRETIME", key), -5)
    return found


def _pairs(cells: list[Any]) -> dict[bytes, Any]:
    return dict(zip(cells[::2], cells[1::2], strict=True))


def _elements(call: Any, kind: bytes, key: bytes) -> Any:
    match kind:
        case b"string":
            return call("GET", key)
        case b"ReJSON-RL":
            return call("JSON.GET", key)
        case b"list":
            return call("LRANGE", key, 0, -1)
        case b"set":
            return sorted(call("SMEMBERS", key))
        case b"hash":
            return sorted(_pairs(call("HGETALL", key)).items())
        case b"zset":
            return [(name, float(score)) for name, score in _pairs(call("ZRANGE", key, 0, -1, "WITHSCORES")).items()]
    info = _pairs(call("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = [_pairs(group) for group in info.pop(b"groups")]
    for group in groups:
        group[b"consumers"] = [_pairs(consumer)[b"name"] for consumer in group[b"consumers"]]
        group[b"pending"] = [(entry_id, name, count) for entry_id, name, _, count in group[b"pending"]]
        group.pop(b"nacked-count", None)
    return {name: value for name, value in info.items() if not name.startswith(OWN_FIELDS)}, groups
