"""Clients repeat by themselves, after LOADING and after a time without an answer. Neither may do a write twice."""

from functools import partial
from types import SimpleNamespace

import pytest
import redis

from fastkv._core.redis.connection import redis_connection
from fastkv.api.redis.errors import CODES
from tests.api.redis.client import OK


@pytest.mark.parametrize("commands", [("INCR", "KEYS"), ("GET", "INCR")])
def test_a_pipeline_that_was_done_in_part_is_not_sent_again(served, conn, commands):
    with served.failing_reads(), redis.Redis("127.0.0.1", served.port) as client:
        pipeline = client.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(command, "n")
        with pytest.raises(redis.RedisError, match="NOTDONE"):
            pipeline.execute()
        assert conn.replies("GET n", "INCRBY n 1") == ["NOTDONE", 2]
        assert conn.replies("GET n") == ["LOADING"], "a command that came alone may be repeated"


@pytest.mark.parametrize(
    ("commands", "answers"),
    [
        (["INCR n", "PING", "INCR n"], ["UNCERTAIN", b"PONG", "UNCERTAIN"]),
        (["FLUSHDB"], ["UNCERTAIN"]),
        (["GET n"], ["LOADING"]),
        (["WATCH n"], ["LOADING"]),
    ],
)
def test_a_client_does_not_wait_until_the_node_gives_up(serve, commands, answers):
    served = serve(limits={"request_timeout_ms": 100})
    client = served.connect()
    with served.stalled():
        assert client.replies(*commands) == answers
    assert client("ECHO next") == b"next", "the late answers are dropped"


RETRIED = {"LOADING", "TRYAGAIN", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS", "NOAUTH", "WRONGPASS"}
"""The codes after which go-redis or redis-py resends a pipeline. The other clients in docs/redis.md retry none."""


@pytest.mark.parametrize("status", [*CODES], ids=lambda status: status.name)
def test_no_error_in_a_pipeline_or_a_transaction_has_a_code_that_clients_retry(served, conn, status):
    with served.failing_reads(status):
        compiled, by_session, _, count = conn.replies("GET k", "WATCH k", "UNWATCH", "INCR n")
        assert (count, conn.replies("MULTI", "GET k")) == (1, [OK, b"QUEUED"])
        codes = compiled, by_session, *conn.replies("EXEC")
    assert all(isinstance(code, str) and code not in RETRIED for code in codes)


def test_a_pipeline_split_by_a_long_value_is_not_treated_as_single_commands(served, conn):
    """redis-py writes a long value separately from the commands before and after it."""
    assert conn("INCR n") == 1
    with served.failing_reads():
        assert conn.replies(("SISMEMBER", "k", bytes(7000))) == ["NOTDONE"]
        assert conn.replies("GET n") == ["NOTDONE"]
        assert conn.replies("GET n") == ["LOADING"]


def test_loading_waits_for_the_rest_of_a_pipeline(served, conn, monkeypatch):
    connection, held = served.session(conn).connection, []
    stopped = SimpleNamespace(call_later=lambda _, *call: held.append(partial(*call)))
    monkeypatch.setattr(redis_connection, "get_running_loop", lambda: stopped)
    with served.failing_reads():
        conn.send("GET k")
        served.node.until(lambda: held)
    conn.send("INCR n")
    served.node.until(lambda: connection.next_command)
    served.node.call(held.pop())
    assert [str(answer).split()[0] for answer in conn.answers(2)] == ["NOTDONE", "1"]
