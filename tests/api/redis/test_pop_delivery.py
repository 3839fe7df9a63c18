"""`server.redis_pop_recovery` on one node: kept elements are released after delivery, and otherwise returned once."""

import time

import pytest

from fastkv.api.redis import pop_delivery
from tests.api.redis.served import Served

CACHING = ["CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES"]
"""These leave the next command to the session."""


@pytest.fixture
def served(serve) -> Served:
    served = serve(server={"redis_pop_recovery": True})
    served.connect("RPUSH q a b c")
    return served


def kept_records(served: Served) -> int:
    table = served.machine.table
    return table.key_count - table.user_key_count


def remaining(served: Served) -> list[bytes]:
    served.node.wait(served.server.settle_pops())
    return served.connect().replies("LRANGE q 0 -1")[0]


@pytest.mark.parametrize("proof", ["command", "close", "time"])
def test_delivered_elements_are_released(served, monkeypatch, proof):
    monkeypatch.setattr(pop_delivery, "DELIVERED_POLLS", 2 if proof == "time" else 10**6)

    worker = served.connect()
    assert worker.replies("LPOP none", "LPOP q") == [None, b"a"]
    assert proof == "time" or kept_records(served) == 1
    if proof == "command":
        time.sleep(0.001)      # input is told apart by its time
        worker.replies("PING")
    elif proof == "close":
        worker.close()
    assert (remaining(served), kept_records(served)) == ([b"b", b"c"], 0)


def test_transactions_and_scripts_keep_nothing_and_clients_cannot_send_the_internal_commands(served):
    client = served.connect()
    replies = client.replies("MULTI", "LPOP q", "EXEC", "EVAL return(redis.call('lpop','q')) 0")
    assert (replies[2:], kept_records(served)) == ([[b"a"], b"b"], 0)
    client.send("pop:recover node")
    assert str(client.answer()).startswith("ERR unknown command")


@pytest.mark.parametrize("fault", ["closed", "unknown outcome"])
@pytest.mark.parametrize(
    ("before", "pops", "count"),
    [([], ["RPOP q", "RPOP q"], 2), ([], ["BLPOP q 0"], 1), (CACHING, ["RPOP q 2"], 2), (CACHING, ["BLPOP q 0"], 1)],
)
def test_undelivered_elements_are_returned_once_and_in_order(served, before, pops, count, fault):
    worker = served.connect()
    worker.replies(*before)
    session, log = served.session(worker), served.node.runtime.log
    with served.node.commits_held():
        index = log.last_index
        worker.send(*pops)
        served.node.until(lambda: log.last_index > index)
        if fault == "closed":
            served.node.call(session.connection.close)
            assert worker.ended()
        else:
            served.node.pass_ticks(10)
            assert str(worker.answer()).startswith("UNCERTAIN")
    assert (remaining(served), kept_records(served)) == ([b"a", b"b", b"c"], 0)
    assert served.node.runtime.node.pop_recovery.returned_count == count
