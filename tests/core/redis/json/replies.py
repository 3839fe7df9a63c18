"""Replies as a client decodes them."""

import hiredis

from tests.core.redis.local import LocalEngine


def reply_to(engine: LocalEngine, *arguments, protocol: int = 2):
    reader = hiredis.Reader(encoding="utf-8")
    reader.feed(engine(*arguments, protocol=protocol))
    return reader.gets()


def refusal(engine, *command) -> str:
    before, reply = engine.table.state_hash, engine(*command)
    assert reply.startswith(b"-"), reply[:100]
    assert engine.table.state_hash == before
    return reply.decode()
