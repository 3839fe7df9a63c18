"""Watches with previous values, against a real node."""

import pytest

import fastkv

CASES = [({}, None), ({"prev": True}, "old")]


def check(created: fastkv.Change, deleted: fastkv.Change, previous: str | None) -> None:
    assert created.prev is None
    assert (deleted.prev and deleted.prev.text) == previous


@pytest.mark.parametrize(("options", "previous"), CASES)
def test_sync_watch_reports_previous_values(address: str, options: dict[str, bool], previous: str | None) -> None:
    with fastkv.connect(address) as kv, kv.watch("prev", **options) as changes:
        kv.put("prev", "old")
        kv.delete("prev")
        check(next(changes), next(changes), previous)


@pytest.mark.parametrize(("options", "previous"), CASES)
async def test_async_watch_reports_previous_values(
    address: str, options: dict[str, bool], previous: str | None
) -> None:
    async with fastkv.AsyncClient(address) as kv, kv.watch("prev", **options) as changes:
        await kv.put("prev", "old")
        await kv.delete("prev")
        check(await anext(changes), await anext(changes), previous)
