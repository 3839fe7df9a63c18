"""A command that is woken gets the same reply as from Redis, which executes it again."""

import pytest

from tests.core.redis.differential import Comparison, installed
from tests.core.redis.local import words

WAITER = 2
READ_GROUP = "xreadgroup group g c block 0 streams s >"


@installed
@pytest.mark.parametrize(
    ("command", "changes"),
    [
        ("blpop a b 0", "rpush b 1; rpush a 2"),
        ("blpop a b 0", "sadd a 1; rpush b 2"),
        ("blmpop 0 2 a b left", "rpush a 1; sadd b 2"),
        ("bzpopmin a b 0", "zadd b 1 x; zadd a 2 y"),
        ("bzmpop 0 2 a b max", "set a text; zadd b 1 x"),
        ("xread block 0 streams a s $ $", "set a text; xadd s 1 f v"),
        ("xread block 0 streams a s $ $", "xadd s 1 f v; xadd a 1 f v"),
        ("xread block 0 streams a s + +", "xadd s 1 f v; xadd s 2 f v; xadd a 3 f v"),
        pytest.param("xread block 0 streams s $", ";".join(f"xadd s 1-{n} f v" for n in range(1001)), id="no count"),
        (READ_GROUP, "del s"),
        (READ_GROUP, "flushdb"),
        (READ_GROUP, "set s text"),
        (READ_GROUP, "xgroup destroy s g"),
        (READ_GROUP, "xadd a 1 f v; rename a s"),
        (READ_GROUP, "xadd a 1 f v; xgroup create a g 0; rename a s"),
        (READ_GROUP, "xgroup delconsumer s g c; xadd s 1 f v"),
    ],
)
def test_the_reply_matches_redis(real_redis, command, changes):
    comparison = Comparison(real_redis, 0)
    comparison.command(words(["xgroup create s g $ mkstream"]))
    request = comparison.local.submit([words([command])])
    real_redis.until(b"+PONG\r\n", [b"ping"], words([command]), connection=WAITER)      # it replies once it has blocked
    comparison.transaction([words([change]) for change in changes.split(";")])
    assert real_redis.until(b"+PONG\r\n", [b"ping"], connection=WAITER) == request.reply + b"+PONG\r\n"
    comparison.finish()
