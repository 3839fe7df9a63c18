"""Many keys at one revision, in the past, and in parts."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import multi_key
from tests.client.fake_node import FakeNode, Request


def test_many_keys_are_read_at_one_revision(address: str) -> None:
    with fastkv.connect(address) as kv, ThreadPoolExecutor(1) as pool:
        stop = Event()

        def write_both() -> None:
            number = 0
            while not stop.is_set():
                number += 1
                with kv.txn() as t:
                    t.put("both/1", str(number))
                    t.put("both/2", str(number))

        writing = pool.submit(write_both)
        try:
            for _ in range(200):
                one, other, none = kv.get_many(["both/1", "both/2", "both/3"])
                assert one.text == other.text
                assert not none
        finally:
            stop.set()
        writing.result()


def test_more_than_fits_into_an_answer_is_read_in_parts(address: str) -> None:
    with fastkv.connect(address) as kv:
        names = [f"much/{number:04}" for number in range(1500)]
        before = kv.put_many(dict.fromkeys(names, "v")).revision
        kv.put_many(dict.fromkeys(names[:6], "v" * 900_000))
        assert [item.key.decode() for item in kv.get_many(reversed(names))] == names[::-1]
        kv.delete_prefix("much/")
        assert [item.text for item in kv.scan("much/", revision=before)] == ["v"] * 1500        # two pages


def test_a_prefix_is_deleted_at_one_revision(address: str) -> None:
    with fastkv.connect(address) as kv:
        made = kv.put_many({f"gone/{number}": "v" for number in range(50)})
        assert (kv.delete_prefix("gone/"), kv.delete_prefix("gone/")) == (50, 0)
        with kv.watch(prefix="gone/", after=made.revision) as changes:
            assert [change.revision for change in changes.next_page()] == [made.revision + 1] * 50


async def test_a_range_with_too_many_keys_is_deleted_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(multi_key, "DELETE_CHUNK_KEYS", 3)
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        records = node.state.records

        def delete(request: Request) -> None:
            """At most five at once."""
            first, end = request.key, request.command.value
            found = [key for key in records if first <= key and (not end or key < end)]
            if len(found) > 5:
                request.reply(Status.TOO_MANY_KEYS)
                return
            for key in found:
                del records[key]
            node.state.revision += 1
            request.reply(Status.OK, node.state.revision.to_bytes(8, "little") + len(found).to_bytes(8, "little"))

        node.on[Opcode.DELETE_RANGE] = delete
        await kv.put_many({f"k{number:02}": "v" for number in range(20)} | {"l": "v"})
        assert await kv.delete_prefix("k") == 20
        assert records.keys() == {b"l"}
        assert len(node.received(Opcode.DELETE_RANGE)) == 1 + 7

        await kv.put_many({f"k{number:02}": "v" for number in range(20)})

        def fail_later(request: Request) -> None:
            delete(request)
            if len(records) < 10:
                node.on[Opcode.DELETE_RANGE] = lambda request: request.reply(Status.NO_SPACE)

        node.on[Opcode.DELETE_RANGE] = fail_later
        with pytest.raises(fastkv.PartlyDone) as some:
            await kv.delete_prefix("k")
        assert some.value.done == 12
        assert len(records) == 1 + 8


async def test_parts_get_smaller_until_the_node_takes_them(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few large values may be as much as thousands of small ones."""
    monkeypatch.setattr(multi_key, "DELETE_CHUNK_KEYS", 8)
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        records = node.state.records

        def delete(request: Request) -> None:
            found = [key for key in records if request.key <= key < request.command.value]
            if len(found) > 1:
                request.reply(Status.TOO_MANY_KEYS)
                return
            for key in found:
                del records[key]
            request.reply(Status.OK, bytes(8) + len(found).to_bytes(8, "little"))

        node.on[Opcode.DELETE_RANGE] = delete
        await kv.put_many({f"k{number}": "v" for number in range(5)})
        assert await kv.delete_prefix("k") == 5
        assert not records


def test_historical_reads_and_scans(address: str) -> None:
    with fastkv.connect(address) as kv:
        first = kv.put("past/1", "old")
        kv.put("past/1", "new")
        kv.put("past/2", "new")
        assert kv.get("past/1", revision=first).text == "old"
        assert not kv.get("past/2", revision=first)
        assert [item.text for item in kv.scan("past/", revision=first)] == ["old"]
        with pytest.raises(fastkv.FutureRevision) as future:
            kv.get("past/1", revision=1 << 40)
        assert future.value.revision == first + 2
        for look_back in (kv.get, kv.scan):
            with pytest.raises(ValueError, match="-1"):
                look_back("past/1", revision=-1)
