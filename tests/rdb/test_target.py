"""A target is named as people and their tools write it."""

import pytest

from fastkv.rdb.target import normalize_target, parse_target


@pytest.mark.parametrize(
    ("expected", "texts"),
    [
        ("redis-7.0", ["redis7", "Redis 7.x", "redis:7-alpine", "redis@7.0", "redis_version:7.0.15"]),
        ("redis-8.10", ["redis-8.10", " REDIS v8.10.1 ", "redis-server=8.10", "Redis OSS 8.10"]),
        ("valkey-9.1", ["docker.io/valkey/valkey:9.1.0-alpine3.22", "Valkey server v=9.1.0 sha=00000000:0 bits=64"]),
        ("auto", ["Auto"]),
    ],
)
def test_spellings(expected, texts):
    assert {normalize_target(text) for text in texts} == {expected}


@pytest.mark.parametrize(
    ("problem", "texts"),
    [
        ("its version", ["", "8.8", "valkey", "redis:latest", "keydb-7", "redis://10.0.0.1", "redis:6379"]),
        ("minor version", ["redis:8", "valkey 9.x"]),
        ("7.0 or later", ["redis-6.2"]),
    ],
)
def test_a_version_is_never_guessed(problem, texts):
    for text in texts:
        with pytest.raises(ValueError, match=problem):
            parse_target(text)
