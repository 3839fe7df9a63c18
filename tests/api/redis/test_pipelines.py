"""Long pipelines, refusals within transactions, and clients that do not read."""

from collections import Counter

import pytest
import redis

from fastkv._core.frontend import base_connection, rate_limit
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.request_metrics import RequestStats
from tests.api.redis.client import Client, pack
from tests.api.redis.served import Served

SMALL = {"output_bytes": 64 << 10, "pipeline_bytes": 64 << 10}
LONG_KEY = "k" * 500


def limited_client(served: Served, monkeypatch: pytest.MonkeyPatch) -> tuple[Client, RateLimiter]:
    """Return a client that is refused while the test holds the one request that its address may have in flight."""
    monkeypatch.setattr(rate_limit, "PLACE_TIMEOUT_S", 0.01)
    allowance = RateLimiter(RequestStats(), per_s=0, in_flight=1)
    monkeypatch.setattr(type(served.service.addresses), "of", lambda *_: allowance)
    return served.connect(), allowance


@pytest.mark.parametrize("refused", range(5))
def test_a_transfer_is_atomic_whichever_command_exceeds_a_limit(served, monkeypatch, refused):
    client, allowance = limited_client(served, monkeypatch)
    answers = []
    for place, command in enumerate(["WATCH a", "MULTI", "DECRBY a 1", "INCRBY b 1", "EXEC"]):
        if place == refused:
            assert allowance.acquire()
        answers += client.replies(command)
        if place == refused:
            allowance.release()
    assert "LOADING" not in answers[1:], "a retry would run outside the transaction"
    expected = ([-1, 1], [b"-1", b"1"]) if refused == 1 else ("EXECABORT", [None, None])
    assert (answers[-1], *client.replies("MGET a b")) == expected


def test_a_refused_watch_may_be_retried(served, monkeypatch):
    client, allowance = limited_client(served, monkeypatch)
    allowance.acquire()
    assert client.replies("WATCH a") == ["LOADING"]
    allowance.release()
    assert client.replies("WATCH a", "MULTI", "INCR a", "EXEC") == [b"OK", b"OK", b"QUEUED", [1]]


def test_an_oversized_request_fails_alone_or_with_its_transaction(share):
    served = share(limits={"client_frame_bytes": 80 << 10, "value_bytes": 16 << 10})
    client = served.connect()
    long = pack(("MSET", "a", bytes(300_000), "b", "c"))
    assert client.replies("INCR n", long, "INCR n") == [1, "ERR", 2]
    assert client.replies("MULTI", "INCR n", long, "EXEC") == [b"OK", b"QUEUED", "ERR", "EXECABORT"]
    watch = pack(("WATCH", *[LONG_KEY] * 200))
    assert client.replies(watch, "MULTI", "INCR n", "EXEC") == ["ERR", b"OK", b"QUEUED", "EXECABORT"]
    assert client.replies("MGET n a b") == [[b"2", None, None]]


def test_nothing_after_quit_is_executed(served):
    leaving = served.connect()
    assert leaving.replies(b"QUIT\r\nSET a 1\r\nAPPEND b 1\r\n") == [b"OK"]
    assert leaving.ended()
    assert served.connect().replies("MGET a b") == [[None, None]]


def test_a_script_cannot_add_a_reply(served):
    script = pack(("EVAL", r"return {ok='a\r\n:1\255'}", "0"))
    assert served.connect().replies(script, "ECHO next") == [b"a  :1\xff", b"next"]


def send_all_then_read(port: int, count: int) -> tuple[list[object], object]:
    """Send INCR and `count` GETs as one pipeline of redis-py. Return the replies, and the counter afterwards."""
    with redis.Redis("127.0.0.1", port, socket_timeout=30) as client, client.pipeline(transaction=False) as pipeline:
        client.set(LONG_KEY, b"v" * 500)
        pipeline.incr("n")
        for _ in range(count):
            pipeline.get(LONG_KEY)
        return pipeline.execute(raise_on_error=False), client.get("n")


@pytest.mark.integration
def test_a_pipeline_longer_than_all_socket_buffers_is_answered(share):
    served = share(limits={"output_bytes": 64 << 10})
    answers, counter = send_all_then_read(served.port, 60_000)
    assert (Counter(answers), counter) == ({1: 1, b"v" * 500: 60_000}, b"1")


@pytest.mark.long
def test_a_pipeline_over_the_limit_fails_and_is_not_resent(share, monkeypatch):
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.05)

    served = share(limits=SMALL)
    answers, counter = send_all_then_read(served.port, 100_000)
    errors = {str(answer) for answer in answers if isinstance(answer, Exception)}
    assert (answers[0], len(answers), counter) == (1, 100_001, b"1")
    assert errors == {"NOTDONE pipeline exceeds limits.pipeline_bytes; send it in parts"}


@pytest.mark.parametrize("rejected", [["MULTI", "DECR a"], ["WATCH a"], ["SELECT 1"]])
@pytest.mark.integration
def test_a_transaction_that_was_rejected_in_part_fails(share, monkeypatch, rejected):
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.05)

    served = share(limits=SMALL)
    client = served.connect()
    client.replies(pack(("SET", LONG_KEY, bytes(100_000))))
    gets = pack(("GET", LONG_KEY)) * 999
    client.send(gets, "CLIENT ID", *rejected)       # this waits for the replies before it
    (connection,) = served.server.connections
    # This is more than the sockets hold, so it can only be sent once the node discards commands.
    client.send(pack(("ECHO", bytes(1 << 20))) * 48)
    assert served.node.call(lambda: connection.unread) < 1 << 20
    answers = client.answers(1048 + len(rejected))
    assert all(str(answer).startswith("NOTDONE") for answer in answers[1000:1000 + len(rejected)])
    rest = ["INCR b", "EXEC"] if "MULTI" in rejected else ["MULTI", "INCR b", "EXEC"]
    assert client.replies(*rest)[-2:] == ["ERR" if "SELECT 1" in rejected else b"QUEUED", "EXECABORT"]
    assert served.connect()("MGET a b") == [None, None]


@pytest.mark.parametrize("count", [500, 5000], ids=["within the pipeline limit", "over it"])
def test_a_client_that_never_reads_is_disconnected(share, monkeypatch, count):
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.02)

    served = share(limits=SMALL | {"output_timeout_s": 1})
    client = served.connect()
    client.replies(pack(("SET", "k", bytes(500_000))))
    client.send(*["GET k"] * count)
    served.node.until(lambda: not served.server.connections)
