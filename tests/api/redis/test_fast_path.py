"""The compiled connection sends commands to the engine itself, and keeps their replies in order."""


from fastkv._core.codes import Status
from fastkv.service.reports.request_metrics import BinaryRequestMetrics
from tests.api.redis.client import OK, pack
from tests.api.redis.served import Served


def counted(served: Served, op: str) -> int:
    return BinaryRequestMetrics(served.node.runtime.node.outbox.stats).totals[op, "OK"]


def test_only_canonical_integers_are_accepted(served):
    client = served.connect()
    for stored in ("007", "+1", "-0", "-01"):
        assert client.replies(f"SET k {stored}", "INCR k", "GET k") == [OK, "ERR", stored.encode()]
    assert client.replies("SET k 0", "INCR k") == [OK, 1]


def test_mset_is_one_request_at_one_revision(served, conn):
    revision, count = served.machine.revision, counted(served, "txn")
    assert conn.replies("MSET a 1 b 2 c 3", "MSET a 4 d 5", "MSET b 6 b 7") == [OK] * 3
    assert conn("MGET a b c d") == [b"4", b"7", b"3", b"5"]
    assert (served.machine.revision, counted(served, "txn")) == (revision + 3, count + 3)


def test_pipelined_reads_and_writes_keep_their_order(served):
    client, before = served.connect(), counted(served, "get")
    for number in range(50):
        client.send(*[f"SET k {number}", "GET k", "INCR k", "INCR k", "GET k", "PING", "DEL k", "GET k"])
    for number in range(50):
        n = number
        assert client.answers(8) == [
            b"OK", b"%d" % n, n + 1, n + 2, b"%d" % (n + 2), b"PONG", 1, None
        ]  # fmt: skip
    assert counted(served, "get") == before + 150       # the compiled connection has done them


def test_a_long_pipeline_runs_in_consecutive_batches(served):
    client = served.connect()
    count = 30_000          # more than may be under way at a time
    client.send(*(b"SET k%d %d\r\n" % (number % 10, number) for number in range(count)))
    client.send(*(b"GET k%d\r\n" % (number % 10) for number in range(count)))
    assert client.answers(count) == [b"OK"] * count
    assert client.answers(count) == [b"%d" % (count - 10 + number % 10) for number in range(count)]


def test_answers_wait_for_those_before_them(served, conn):
    with served.stalled():
        served.submit(conn, "GET a", "PING", "GET a")
        served.submit(conn, "ECHO last")
    assert conn.answers(4) == [None, b"PONG", None, b"last"]


def test_values_longer_than_those_before_do_not_fill_the_memory(share):
    served = share(limits={"output_bytes": 1 << 20})
    client = served.connect()
    value = b"x" * 100_000
    client.send("SET short s", pack(("SET", "long", value)), *["GET short"] * 1000)
    client.answers(1002)
    client.send(*["GET long"] * 1000)
    assert client.answer() == value
    connection = served.session(client).connection
    served.node.until(lambda: connection.unread > 1 << 20)
    assert served.node.call(lambda: connection.unread) < 3 << 20
    assert client.answers(999) == [value] * 999


def test_an_unknown_outcome_is_an_error_on_an_open_connection(served, conn):
    """Clients repeat a command by themselves after a connection breaks, and after LOADING."""
    ingress = served.node.runtime.node.commands.ingress
    with served.stalled():
        served.submit(conn, "SET a 1", "INCR b", "DBSIZE")
        served.node.call(lambda: ingress.take_writes().waiters.fail(Status.OUTCOME_UNKNOWN))
    assert [str(answer).split()[0] for answer in conn.answers(3)] == ["UNCERTAIN", "UNCERTAIN", "0"]
