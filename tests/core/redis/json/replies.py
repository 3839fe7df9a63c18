"""Replies as a client decodes them."""

import hiredis

from tests.core.redis.local import LocalEngine


def reply_to(engine: LocalEngine, *arguments, protocol: int = 2):
    reader = hiredis.Reader(encoding="utf-8")
    reader.feed(engine(*arguments, protocol=protocol))
    return reader.gets()
