"""A running Redis, read with what every version and fork of it knows: SCAN, GET and PTTL."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from fastkv.cli.transfer.entries import BadImportError, Entry, Refused, refused_key

AT_A_TIME = 1000
NO_DEADLINE, NO_KEY = -1, -2
"""What PTTL answers where there is no time to tell."""


class RunningRedis:
    """One database of a server, at an address such as `redis://localhost:6379/0`."""

    def __init__(self, url: str, timeout_s: float) -> None:
        try:
            from redis import Redis
        except ImportError as error:
            missing = f"to read from Redis needs more than there is: pip install 'fastkv-raft[redis]' ({error})"
            raise BadImportError(missing) from None
        with _told(url):
            password = os.environ.get("REDISCLI_AUTH")
            self._redis: Any = Redis.from_url(url, password=password, socket_timeout=timeout_s)
        self._url = url

    def count(self) -> int:
        """How many keys there are."""
        with _told(self._url):
            return int(self._redis.dbsize())

    def entries(self) -> Iterator[Entry | Refused]:
        """Every key that holds a string, with the time that it has left. Others are refused."""
        number, cursor = 0, 0
        while True:
            with _told(self._url):
                cursor, keys = self._redis.scan(cursor, count=AT_A_TIME)
                asked = self._redis.pipeline(transaction=False)
                for key in keys:
                    asked.get(key)
                    asked.pttl(key)
                answers = asked.execute(raise_on_error=False)
            for key, value, left_ms in zip(keys, answers[::2], answers[1::2], strict=True):
                number += 1
                if isinstance(value, Exception):
                    yield refused_key(number, key, f"fastkv stores strings, and this is none ({value})")
                elif value is not None and left_ms != NO_KEY:       # it may have ended since SCAN
                    yield Entry(number, key, value, None if left_ms == NO_DEADLINE else max(left_ms, 1) / 1000)
            if not cursor:
                return


@contextmanager
def _told(url: str) -> Iterator[None]:
    """Have what goes wrong told without the password that an address may have."""
    from redis import RedisError

    try:
        yield
    except (RedisError, ValueError, OSError) as error:
        raise BadImportError(f"{url.rpartition('@')[2]}: {error}") from None
