"""The manual names every command of Redis that a node does not have."""

from contextlib import closing

from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.unsupported import PAGE, derive


@installed
def test_the_list_of_unsupported_commands_is_current(tmp_path):
    with closing(RealRedis(tmp_path)) as redis:
        assert PAGE.read_text() == derive(PAGE.read_text(), redis), "run `python -m tests.api.redis.unsupported`"
