"""Large transactions are spread over event-loop iterations, and keep their order."""

import asyncio
import json
from collections import Counter
from collections.abc import Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from fastkv.api.http.keys.watch import NdjsonFormat
from fastkv.codec import MAX_STEPS
from fastkv.service.requests import results, slices
from fastkv.service.requests.slices import QueuedCalls
from fastkv.wire import transaction_json, transactions
from tests.api.http.harness import HttpApi, get, put, split_responses


def puts(count: int, value: str = "v") -> str:
    return json.dumps({"then": [{"put": {"key": f"big/{number}", "value": value}} for number in range(count)]})


def calls_per_iteration(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> Counter[int]:
    """Count the calls of a function in each event-loop iteration, while the slices are as short as possible."""
    monkeypatch.setattr(slices, "ITERATION_S", 0)
    monkeypatch.setattr(slices, "MIN_SLICE_S", 0)
    function, counts, iteration = getattr(owner, name), Counter[int](), 0

    def advance() -> None:
        nonlocal iteration
        iteration += 1

    def counted(*arguments: Any, **named: Any) -> Any:
        if not counts[iteration]:
            asyncio.get_running_loop().call_soon(advance)
        counts[iteration] += 1
        return function(*arguments, **named)

    monkeypatch.setattr(owner, name, counted)
    return counts


@pytest.mark.integration
@pytest.mark.interpreted
def test_the_largest_transaction_is_handled_in_chunks(api: HttpApi, monkeypatch: pytest.MonkeyPatch) -> None:
    stages = [
        (transaction_json, "Put"), (transactions, "write_step"), (transactions.Step, "encode"),
        (results, "decode_write"),
    ]  # fmt: skip
    counted = [calls_per_iteration(monkeypatch, *stage) for stage in stages]
    answer = api.request("POST", "/txn", puts(MAX_STEPS))
    assert [result["key"] for result in answer.json["results"]] == [f"big/{number}" for number in range(MAX_STEPS)]
    for counts in counted:
        assert counts.total() == MAX_STEPS
        assert max(counts.values()) <= 1000


def test_a_late_mistake_is_reported_with_its_location(api: HttpApi) -> None:
    document = json.loads(puts(3000))
    document["then"].append({"put": {"key": "no value"}})
    answer = api.request("POST", "/txn", json.dumps(document))
    assert answer.status == 400
    assert "then[3000].put" in str(answer.json)
    assert api.request("GET", "/kv/big/0").status == 404


def test_a_pipelined_write_does_not_overtake_a_large_transaction(api: HttpApi) -> None:
    body = puts(3000).encode()
    txn = b"POST /txn HTTP/1.1\r\nHost: [::1]\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    first, second = split_responses(api.raw(txn + put("/kv/big/0", b"later")))
    assert json.loads(first[1])["revision"] < json.loads(second[1])["revision"]


@pytest.mark.integration
def test_a_watcher_receives_a_large_revision_before_the_next(api: HttpApi, monkeypatch: pytest.MonkeyPatch) -> None:
    counts = calls_per_iteration(monkeypatch, NdjsonFormat, "change")
    with api.connect() as connection, connection.makefile("rb") as stream:
        connection.sendall(get("/watch?prefix=big/", "Accept: application/x-ndjson", version="1.0"))
        while not stream.readline().startswith(b"{"):
            continue
        assert api.request("POST", "/txn", puts(10_000)).status == 200
        api.request("PUT", "/kv/big/last", b"v")
        keys: list[str] = []
        while "big/last" not in keys[-1:]:
            keys += filter(None, [json.loads(stream.readline()).get("key")])
    assert keys == [*(f"big/{number}" for number in range(10_000)), "big/last"]
    assert max(counts.values()) <= 1000


def test_queued_calls_run_in_order_and_in_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[int] = []
    recorder = SimpleNamespace(record=done.append)
    counts = calls_per_iteration(monkeypatch, recorder, "record")

    async def run() -> None:
        calls = QueuedCalls()
        for number in range(5000):
            calls.add(partial(recorder.record, number))
        for _ in range(5001):
            await asyncio.sleep(0)

    asyncio.run(run())
    assert done == list(range(5000))
    assert max(counts.values()) <= 1000


def test_a_queued_call_that_fails_affects_no_other(caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        calls, done = QueuedCalls(), asyncio.Event()
        calls.add([].pop)
        calls.add(done.set)
        await done.wait()

    asyncio.run(run())
    assert "pop from empty list" in caplog.text


def test_all_long_work_shares_one_slice(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each step takes 0.4 ms on a simulated clock. An iteration's 5 ms hold 13 steps, and one more for each task."""
    now_s = [0.0]
    monkeypatch.setattr(slices, "time", SimpleNamespace(monotonic=lambda: now_s[0]))
    monkeypatch.setattr(slices, "_slice", slices._Slice())

    def work() -> Iterator[None]:
        while True:
            now_s[0] += 0.0004
            yield

    async def run() -> None:
        for _ in range(4):
            slices.run_in_slices(work(), 1)
        for _ in range(10):
            before_s = now_s[0]
            await asyncio.sleep(0)
            assert 4 <= round((now_s[0] - before_s) / 0.0004) <= 13 + 4

    asyncio.run(run())
