"""Transactions: what can be required, what comes of the steps, and what misuse is told."""

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient
from tests.client.relay import (
    VALUE_LIMIT_BYTES,
    Relay,
    at_first,
    lose_response,
)


def test_each_step_has_a_result(address: str) -> None:
    with fastkv.connect(address) as kv:
        kv.put("t/stock", "5")
        with kv.txn() as t:
            before = t.get("t/stock")
            stock = t.incr("t/stock", -1)
            t.put("t/order", "1")
            length = t.append("t/log", "sold")
            gone = t.delete("t/nothing")
            was = t.get_and_set("t/last", "1")
            orders = t.scan("t/order")
        assert (before.result.text, stock.result, length.result, gone.result) == ("5", 4, 4, False)
        assert not was.result
        assert [item.key for item in orders.result] == [b"t/order"]
        assert t.results[1:4] == [4, None, 4]
        assert t.succeeded
        assert kv.get("t/order").revision == kv.get("t/stock").revision == t.revision

        with kv.txn() as t:
            last, count = t.get_and_delete("t/last"), t.delete_prefix("t/o")
        assert (last.result.text, count.result) == ("1", 1)
        with kv.txn() as empty:
            empty.require("t/stock", value="4")
        assert empty.succeeded


@pytest.mark.parametrize(
    ("holds", "fails"),
    [
        ({"value": "m"}, {"value": "n"}),
        ({"value": "n", "op": "!="}, {"value": "m", "op": "!="}),
        ({"value": "z", "op": "<"}, {"value": "a", "op": "<"}),
        ({"version": 1, "op": ">"}, {"version": 2, "op": ">"}),
        ({"exists": True}, {"exists": False}),
        ({"revision": 0, "op": "!="}, {"revision": 0}),
        ({"lease": 0}, {"lease": 1}),
        ({"create_revision": 0, "op": ">"}, {"create_revision": 0}),
    ],
    ids=str,
)
def test_conditions(address: str, holds: dict[str, object], fails: dict[str, object]) -> None:
    with fastkv.connect(address) as kv:
        kv.delete_prefix("r/")
        for _ in range(2):
            kv.put_many({"r/1": "m", "r/2": "m"})
        for what in ({"key": "r/1"}, {"prefix": "r/"}):
            for wanted, outcome in ((holds, True), (fails, False)):
                asked = kv.txn()
                asked.require(**what, **wanted)             # type: ignore[arg-type]
                asked.otherwise.get("r/1")
                assert kv.commit(asked).succeeded == outcome, (what, wanted)


def test_both_branches(address: str) -> None:
    with fastkv.connect(address) as kv:
        def claim(name: str) -> str | None:
            with kv.txn() as t:
                t.require("owner", exists=False)
                t.put("owner", name)
                owner = t.otherwise.get("owner")
            if t.succeeded:
                with pytest.raises(RuntimeError, match="other branch"):
                    owner.result            # noqa: B018
                return name
            return owner.result.text

        assert claim("a") == "a"
        assert claim("b") == "a"
        t = kv.txn()
        t.require(prefix="own", exists=False)
        t.put("owner", "c")
        with pytest.raises(fastkv.PreconditionFailed):
            kv.commit(t)
        assert kv.get("owner").text == "a"
        kv.delete("owner")
        assert kv.commit(t).succeeded           # nothing was done the first time
        with pytest.raises(RuntimeError, match="already committed"):
            kv.commit(t)


def test_nothing_is_done_after_an_error(address: str) -> None:
    def write(kv: fastkv.Client, *, fails: bool) -> None:
        with kv.txn() as t:
            t.put("e/1", "v")
            if fails:
                raise LookupError
            t.put("e/2", "v")
            t.incr("e/text")

    with fastkv.connect(address) as kv:
        kv.put("e/text", "v")
        with pytest.raises(LookupError):
            write(kv, fails=True)
        with pytest.raises(fastkv.NotANumber):
            write(kv, fails=False)
        assert [item.key for item in kv.scan("e/")] == [b"e/text"]


def test_an_invalid_step_is_refused_when_it_is_added(address: str) -> None:
    with fastkv.connect(address) as kv, kv.txn() as t:
        t.put("m/1", "v")
        with pytest.raises(fastkv.WrittenTwice, match="m/1"):
            t.incr("m/1")
        for wrong in ({}, {"value": "v", "op": "=~"}, {"exists": True, "op": "!="}, {"version": -1}):
            with pytest.raises(ValueError, match=r"\w"):
                t.require("m/1", **wrong)       # type: ignore[arg-type]
        with pytest.raises(ValueError, match="prefix"):
            t.require(exists=True)
        with pytest.raises(RuntimeError, match="not committed"):
            t.get("m/2").result                 # noqa: B018
    with pytest.raises(RuntimeError, match="already committed"):
        t.put("m/3", "v")


async def test_the_wrong_kind_of_block_and_an_await_are_explained(address: str) -> None:
    async with fastkv.AsyncClient(address) as kv:
        async with kv.txn() as t:
            step = t.put("w/1", "v")
            with pytest.raises(TypeError, match="cannot be awaited"):
                await step
        with pytest.raises(TypeError, match="async with"), kv.txn():
            pass
    client = fastkv.Client(address)
    with pytest.raises(TypeError, match="use `with`"):
        async with client.txn():
            pass


async def test_a_lost_result_is_reported_and_the_transaction_is_not_repeated(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.TXN] = at_first(lose_response)
    t = kv.txn()
    t.put("k", bytes(VALUE_LIMIT_BYTES))
    t.get("k")
    with pytest.raises(fastkv.AnswerLost, match=str(node.base + 1)):
        await kv.commit(t)
    with pytest.raises(RuntimeError, match=f"revision {node.base + 1}"):
        await kv.commit(t)
    node.on[Opcode.TXN] = lambda request: request.reply(Status.OK, bytes(16) + b"garbage")
    t = kv.txn()
    t.get("k")
    with pytest.raises(fastkv.ProtocolError, match="invalid transaction response"):
        await kv.commit(t)
