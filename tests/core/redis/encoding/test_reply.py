"""The text of a double in a reply."""

import random
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.core.redis.differential import installed, parse
from tests.core.redis.local import LocalEngine


@pytest.fixture(scope="module")
def local():
    return LocalEngine()


def text_of(server, number: float) -> bytes:
    server(b"zadd", b"z", repr(number).encode(), b"member")
    return parse(server(b"zscore", b"z", b"member")).value


@given(number=st.floats(allow_nan=False))
def test_a_double_is_parsed_as_the_same_number(local, number):
    assert float(text_of(local, number)) == number


def test_a_fraction_has_the_digits_of_python(local):
    rng = random.Random(0)
    numbers = [round(rng.random() * 2.0 ** rng.randrange(-9, 54), rng.randrange(1, 25)) for _ in range(20_000)]
    numbers += [2.0**power + offset for power in range(-9, 53) for offset in (0, 0.25, 0.5, 0.75)]
    local("zadd", "fractions", *(word for pair in zip(numbers, range(len(numbers)), strict=True) for word in pair))
    texts = parse(local("zmscore", "fractions", *range(len(numbers)))).value
    assert [Decimal(text.value.decode()) for text in texts] == [Decimal(repr(number)) for number in numbers]


@installed
def test_doubles_are_written_as_by_redis_or_with_fewer_digits(local, real_redis):
    real_redis(b"flushall")
    rng = random.Random(0)
    numbers = [2.0**62, -(2.0**62), 2.0**62 + 1024, 5e-324, 1.7976931348623157e308, float("inf"), float("-inf")]
    for digits in range(1, 16):
        numbers += [float(f"{rng.choice('+-')}{rng.randrange(1, 10**digits)}e{power}") for power in range(-25, 25)]
    texts = [(text_of(local, number), text_of(real_redis, number)) for number in numbers]
    different = [(ours, real) for ours, real in texts if ours != real]
    assert len(different) < len(texts) / 50, different
    assert all(float(ours) == float(real) for ours, real in different)
    assert all(len(ours.partition(b"e")[0].rstrip(b"0")) < len(real.rstrip(b"0")) for ours, real in different)
