"""The shortcut for GET and SET behaves like the handlers, also when other requests share its entry."""

import random

import pytest

from tests.core.redis.local import LocalEngine, words

TEMPLATES = (
    *["set {key} {value}"] * 8, "get {key}", "get {key}", "append {key} x", "del {key}", "pexpire {key} 2",
    "pttl {key}", "rpush {key} {value}", "rename {key} k0",
)  # fmt: skip


@pytest.mark.parametrize("seed", range(4))
def test_the_shortcut_equals_the_handlers(seed):
    rng = random.Random(seed)
    direct, nested = LocalEngine(), LocalEngine()       # a transaction never takes the shortcut
    for _ in range(300):
        commands = [
            rng.choice(TEMPLATES).format(key=f"k{rng.randrange(4)}", value=str(rng.random()) * rng.choice((1, 10, 90)))
            for _ in range(rng.randrange(1, 8))
        ]
        db = rng.randrange(2)
        requests = [direct.submit([words([command])], db=db) for command in commands]
        direct.run()
        assert [request.reply for request in requests] == [nested.multi(each, db=db)[0] for each in commands]
        assert direct.table.state_hash == nested.table.state_hash or direct.private_records
        assert direct.table.revision == nested.table.revision
        direct.now_ms = nested.now_ms = direct.now_ms + 1


def test_a_watch_sees_a_plain_set_in_the_same_entry():
    engine = LocalEngine()
    engine("set key 1")
    watches = [(0, b"key", engine.table.revision)]
    engine.submit([words(["set key 2"])])
    assert engine.multi("set key 3", watches=watches) == b""
    assert engine("get key") == b"$1\r\n2\r\n"
