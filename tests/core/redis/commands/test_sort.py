"""SORT and SORT_RO, compared with Redis, and their limits."""

import random

import pytest

from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.sort import command
from tests.core.redis.local import LocalEngine
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("seed", seeds(10, quick=1))
def test_sort_behaves_as_in_redis(compare, seed):
    compare(command, seed, count=2000, events=True)


def test_a_list_longer_than_one_run_is_merged():
    local = LocalEngine()
    numbers = random.Random(1).choices(range(1000), k=2000)
    local("rpush", "list", *numbers)
    assert [int(element.value) for element in parse(local("sort list")).value] == sorted(numbers)


def test_a_pattern_that_names_an_impossibly_long_key_finds_nothing():
    local = LocalEngine()
    local("rpush", "list", b"e" * 100_000)
    assert local("sort list by w* get w*") == b"*1\r\n$-1\r\n"


@pytest.mark.long
def test_the_memory_for_weights_is_bounded():
    local = LocalEngine()
    local("set", "weight", b"w" * (1 << 20))
    assert local("rpush", "list", *["weight"] * 1000) == b":1000\r\n"
    reply = local("sort list by * alpha store out")
    assert reply.startswith(b"-ERR request too large: its intermediate results need")
    assert local("exists out") == b":0\r\n"
