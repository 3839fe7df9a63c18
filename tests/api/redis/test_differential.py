"""Random transactions get the same replies as from Redis 7.4. `tests/core/redis` compares the single commands."""

import random
from contextlib import closing

import pytest

from tests.api.redis.real_redis import RealRedis, installed
from tests.core.redis.generators.transactions import COMMANDS
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("seed", seeds(30, quick=3))
def test_random_transactions_of_two_clients_are_answered_as_by_redis(served, tmp_path_factory, seed: int) -> None:
    rng, sent = random.Random(seed), []
    clients = [served.connect("select 0") for _ in range(2)]    # a first SELECT that fails differs from Redis
    with closing(RealRedis(tmp_path_factory.mktemp("redis"), databases=16)) as redis:
        for _ in range(1000):
            number, command = rng.randrange(2), rng.choice(COMMANDS).format(rng.choice("abc")).encode().split()
            if command[0] == b"watch":      # only existing keys are watched alike; see docs/redis.md
                redis(b"select", b"%d" % served.session(clients[number]).state.db, connection=2)
                if redis(b"exists", command[1], connection=2) == b":0\r\n":
                    continue
            sent.append((number, command))
            assert clients[number].raw(*command) == redis(*command, connection=number), sent[-20:]
