"""Many keys at one revision, in the past, and in parts."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, multi_key
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    refuse,
)


@pytest.mark.parametrize(("rounds", "between"), [(200, 1), (20, 2000)])
def test_many_keys_are_read_at_one_revision(address: str, rounds: int, between: int) -> None:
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
            for _ in range(rounds):
                one, none, *_, other = kv.get_many(["both/1", *["both/3"] * between, "both/2"])
                assert one.text == other.text
                assert not none
        finally:
            stop.set()
        writing.result()


def test_more_than_a_page_of_keys_is_read_in_order(address: str) -> None:
    with fastkv.connect(address) as kv:
        names = [f"much/{number:04}" for number in range(1500)]
        before = kv.put_many(dict.fromkeys(names, "v")).revision
        kv.put_many(dict.fromkeys(names[:6], "v" * 900_000))
        assert [item.key.decode() for item in kv.get_many(reversed(names))] == names[::-1]
        kv.delete_prefix("much/")
        assert [item.text for item in kv.scan("much/", revision=before)] == ["v"] * 1500        # two pages


def test_a_read_that_cannot_be_atomic_is_refused(address: str) -> None:
    with fastkv.connect(address) as kv:
        kv.put("repeated", bytes(1 << 20))
        with pytest.raises(fastkv.TooLarge, match="cannot read 2000 keys atomically"):
            kv.get_many(["repeated"] * 2000)


def test_a_prefix_is_deleted_at_one_revision(address: str) -> None:
    with fastkv.connect(address) as kv:
        made = kv.put_many({f"gone/{number}": "v" for number in range(50)})
        assert (kv.delete_prefix("gone/"), kv.delete_prefix("gone/")) == (50, 0)
        with kv.watch(prefix="gone/", after=made.revision) as changes:
            assert [change.revision for change in changes.next_page()] == [made.revision + 1] * 50


@pytest.mark.parametrize(("chunk_keys", "accepted_keys"), [(3, 5), (8, 1)])
async def test_a_range_with_too_many_keys_is_deleted_in_parts(
    node: Relay, kv: AsyncClient, monkeypatch: pytest.MonkeyPatch, chunk_keys: int, accepted_keys: int
) -> None:
    """The parts get smaller until the node takes them. The relay lowers the node's limit of thousands of keys."""

    def limit(request: Request) -> None:
        is_large = sum(request.key <= key < request.command.value for key in keys) > accepted_keys
        (refuse(Status.TOO_MANY_KEYS) if is_large else Request.serve)(request)

    monkeypatch.setattr(multi_key, "DELETE_CHUNK_KEYS", chunk_keys)
    keys = {b"k%02d" % number: "v" for number in range(20)} | {b"l": "v"}
    await kv.put_many(keys)
    node.on[Opcode.DELETE_RANGE] = limit
    assert await kv.delete_prefix("k") == 20
    assert node.stored().keys() == {b"l"}

    await kv.put_many(keys)
    node.on[Opcode.DELETE_RANGE] = at_first(*[limit] * 6, refuse(Status.NO_SPACE))
    with pytest.raises(fastkv.PartlyDone) as some:
        await kv.delete_prefix("k")
    assert 0 < some.value.done == len(keys) - len(node.stored())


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
