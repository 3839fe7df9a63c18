"""Random documents and edits, compared with Python's objects as orjson writes them."""

import json
import random

import orjson

from tests.core.redis.json.replies import reply_to
from tests.core.redis.local import LocalEngine

STRINGS = ["", "a", "b", '"', "\\", '\\"', "é", "😀", "\n\0", "{[,:]}", "\x7f/"]
NUMBERS = [0, -1, 2**63 - 1, -(2**63), 2**64 - 1, 0.0, -0.0, 1.0, 0.1, 1e-7, 0.00001, 1e15, 1e16, 1e22, 5e-324]


def random_value(rng: random.Random, depth: int = 3):
    size = rng.randrange(4)
    match rng.randrange(6 if depth else 3):
        case 0:
            return rng.choice([*STRINGS, None, True, False])
        case 1:
            return rng.choice(NUMBERS)
        case 2:
            return round(rng.uniform(-1, 1) * 10 ** rng.randrange(-6, 18), rng.randrange(18))
        case 3:
            return [random_value(rng, depth - 1) for _ in range(size)]
    return {rng.choice(STRINGS): random_value(rng, depth - 1) for _ in range(size)}


def test_a_text_is_accepted_and_normalized_as_orjson_does() -> None:
    rng, engine = random.Random(1), LocalEngine()
    for _ in range(3000):
        style = {"indent": rng.choice([None, 1]), "ensure_ascii": rng.random() < 0.5}
        text = bytearray(json.dumps(random_value(rng), **style), "utf-8")
        for _ in range(rng.randrange(3)):
            at = rng.randrange(len(text) + 1)
            text[at : at + rng.randrange(2)] = rng.choices(b'ab019.-+e"\\,:[]{} ', k=rng.randrange(2))
        reply = engine("JSON.SET", "k", "$", bytes(text))
        try:
            expected = orjson.dumps(orjson.loads(text)).decode()
        except orjson.JSONDecodeError:
            assert reply.startswith(b"-ERR invalid JSON"), text
        else:
            assert (reply, reply_to(engine, "JSON.GET k")) == (b"+OK\r\n", expected), text


def test_a_repeated_name_keeps_its_position_and_its_last_value() -> None:
    engine = LocalEngine()
    for count in 2, 1000:
        text = "{" + "".join(f'"k{number}":0,' for number in range(count)) + '"\\u006b0":1}'
        engine("JSON.SET", "k", "$", text)
        assert reply_to(engine, "JSON.GET k") == orjson.dumps(json.loads(text)).decode()


def test_edits_change_only_their_target() -> None:
    rng, engine = random.Random(2), LocalEngine()
    for _ in range(1000):
        document = parent = {"kept": 1, "x": [random_value(rng), random_value(rng)]}
        engine("JSON.SET", "k", "$", json.dumps(document))
        path, name = "$.x", "x"
        while isinstance(child := parent[name], list | dict) and child and rng.random() < 0.8:
            parent, name = child, rng.choice(list(child) if isinstance(child, dict) else range(len(child)))
            quoted = name if isinstance(name, int) else "'" + name.replace("\\", "\\\\") + "'"
            path += f"[{quoted}]"
        new = random_value(rng, 1)
        if rng.random() < 0.3:
            assert reply_to(engine, "JSON.DEL", "k", path) == 1
            del parent[name]
        elif isinstance(parent[name], list):
            at = rng.randint(0, len(parent[name]))
            parent[name].insert(at, new)
            assert reply_to(engine, "JSON.ARRINSERT", "k", path, at, json.dumps(new)) == [len(parent[name])]
        else:
            assert reply_to(engine, "JSON.SET", "k", path, json.dumps(new)) == "OK"
            parent[name] = new
        assert reply_to(engine, "JSON.GET k") == orjson.dumps(document).decode()


def merged(old, patch):
    """Apply a merge patch, as RFC 7396 defines it."""
    if not isinstance(patch, dict):
        return patch
    olds = old if isinstance(old, dict) else {}
    kept = (name for name in olds | patch if patch.get(name, 0) is not None)
    return {name: merged(olds.get(name), patch[name]) if name in patch else olds[name] for name in kept}


def test_a_merge_keeps_the_order_of_the_fields() -> None:
    rng, engine = random.Random(3), LocalEngine()
    for _ in range(500):
        old, patch = ({rng.choice(STRINGS): random_value(rng) for _ in range(6)} for _ in range(2))
        engine("JSON.SET", "k", "$", json.dumps(old))
        engine("JSON.MERGE", "k", "$", json.dumps(patch))
        assert reply_to(engine, "JSON.GET k") == orjson.dumps(merged(old, patch)).decode()
