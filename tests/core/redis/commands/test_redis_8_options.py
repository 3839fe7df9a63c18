"""The operators of BITOP and the aggregate that Redis 8 has added."""

from contextlib import closing

import pytest

from tests.api.redis.real_redis import REDIS_8, RealRedis
from tests.core.redis.differential import DATABASES, Comparison
from tests.seeds import seeds


def bit_command(rng):
    keys = rng.choices("abcd", k=rng.randint(2, 5))
    operator = rng.choice(["DIFF", "diff1", "AndOr", "one", "and", "or", "xor", "not", "nand"])
    value = rng.randbytes(rng.choice([0, 1, 7, 8, 9, 100]))
    return rng.choices(
        [["bitop", operator, *keys], ["set", keys[0], value], ["get", keys[0]], ["del", keys[0]], ["sadd", keys[0], 1]],
        [10, 8, 10, 1, 1],
    )[0]


def sorted_set_command(rng):
    keys = rng.choices("abcs", k=rng.randint(1, 4))
    weights = rng.choice([[], ["weights", *rng.choices(["2", "0", "-1.5", "inf"], k=len(keys))]])
    aggregates = [*rng.choice([[], ["aggregate", "max"]]), "aggregate", rng.choice(["COUNT", "count", "min"])]
    query = [len(keys), *keys, *rng.choice([weights + aggregates, aggregates + weights])]
    return rng.choice([
        ["zadd", rng.choice("abc"), rng.choice(["1", "-3", "0.5", "inf"]), rng.randrange(6)],
        ["sadd", "s", rng.randrange(6)],
        [rng.choice(["zunion", "zinter"]), *query, "withscores"],
        [rng.choice(["zunionstore", "zinterstore"]), "result", *query],
        ["zrange", "result", 0, -1, "withscores"],
    ])  # fmt: skip


@pytest.mark.needs(REDIS_8)
@pytest.mark.parametrize("generate", [bit_command, sorted_set_command])
@pytest.mark.parametrize("seed", seeds(3, quick=1))
def test_random_commands_are_answered_as_by_redis(tmp_path_factory, generate, seed):
    with closing(RealRedis(tmp_path_factory.mktemp("redis"), DATABASES, program=REDIS_8)) as real:
        comparison = Comparison(real, seed)
        comparison.compare_events()
        comparison.run(generate, 2000)
        comparison.finish()
