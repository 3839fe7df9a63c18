"""Keys that end by themselves, and leases that are kept alive."""

import pytest

import fastkv
from tests.framework.cluster import eventually


def test_every_write_can_give_a_key_a_time_to_live(address: str) -> None:
    with fastkv.connect(address) as kv, kv.watch(prefix="ttl/") as changes:
        kv.put("ttl/put", "v", ttl=0.05)
        kv.put_many({"ttl/many": "v"}, ttl=0.05)
        kv.incr("ttl/incr", ttl=0.05)
        kv.append("ttl/append", "v", ttl=0.05)
        kv.get_and_set("ttl/swap", "v", ttl=0.05)
        with kv.txn() as t:
            t.put("ttl/txn", "v", ttl=0.05)
            t.get_and_set("ttl/swap2", "v", ttl=0.05)
        kv.append("ttl/stays", "v", ttl=500)
        deadline_ms = kv.get("ttl/stays").deadline_ms
        kv.append("ttl/stays", "v", ttl=5000)               # it still ends when it would have
        assert kv.get("ttl/stays").deadline_ms == deadline_ms != 0
        kv.put("ttl/stays", "v")                            # a plain put ends its deadline
        assert kv.get("ttl/stays").deadline_ms == 0
        ended = set()
        while len(ended) < 7:
            ended |= {change.key for change in changes.next_page() if change.kind == "expire"}
        assert [item.key for item in kv.scan("ttl/")] == [b"ttl/stays"]
        kv.delete("ttl/stays")


def test_an_item_reports_its_expiry(address: str) -> None:
    with fastkv.connect(address) as kv, kv.lease(500) as lease:
        kv.put_many({"end/1": "v"}, ttl=1000)
        kv.put("end/2", "v", lease=lease)
        kv.put("end/3", "v")
        with kv.txn() as t:
            within = t.scan("end/")
        for own, leased, none in (kv.get_many(["end/1", "end/2", "end/3"]), kv.scan("end/"), within.result):
            assert own.ttl is not None
            assert 500 < own.ttl < 1500
            assert (own.lease, leased.ttl, leased.lease) == (0, None, lease.id)
            assert (none.ttl, none.lease) == (None, 0)
        kv.put("end/3", "w", lease=leased.lease)
        with pytest.raises(ValueError, match="invalid lease ID 0"):     # it would make the key permanent
            kv.put("end/1", "w", lease=own.lease)
        assert kv.get("end/1").ttl is not None
        assert [item.lease for item in kv.scan("end/")] == [0, lease.id, lease.id]


@pytest.mark.parametrize("ttl", [0, -1, float("nan"), float("inf")])
def test_an_invalid_ttl_is_refused(address: str, ttl: float) -> None:
    with fastkv.connect(address) as kv:
        with pytest.raises(ValueError, match="seconds"):
            kv.put("ttl/none", "v", ttl=ttl)
        with pytest.raises(ValueError, match="not both"):
            kv.put("ttl/none", "v", ttl=1, lease=1)
        with pytest.raises(fastkv.LeaseNotFound):
            kv.put("ttl/none", "v", lease=1 << 40)


def test_the_keys_of_a_lease_are_deleted_when_its_block_exits(address: str) -> None:
    with fastkv.connect(address) as kv:
        with kv.lease(30) as lease:
            assert kv.put_many({"lease/1": "v", "lease/2": "v"}, lease=lease).keys == 2
            shown = kv.leases(lease)
            assert (shown.leases[0].lease_id, shown.keys) == (lease.id, [b"lease/1", b"lease/2"])
            assert 0 < lease.left <= 30
            lease.check()
        assert list(kv.scan("lease/")) == []
        with pytest.raises(fastkv.LeaseNotFound):
            lease.check()


@pytest.mark.integration
def test_a_lease_is_kept_alive(address: str) -> None:
    with fastkv.connect(address) as kv, kv.lease(6) as lease:
        lowest = lease.left

        def is_renewed() -> bool:
            nonlocal lowest
            before, lowest = lowest, min(lowest, lease.left)
            return lease.left > before

        eventually(is_renewed, within_s=30, what="more time than before")


@pytest.mark.integration
async def test_a_lost_lease_is_noticed_and_ends_the_block_with_an_error(address: str) -> None:
    async def hold(kv: fastkv.AsyncClient) -> None:
        async with kv.lease(6) as lease, kv.watch("lease/3") as changes:
            await kv.put("lease/3", "v", lease=lease)
            assert (await anext(changes)).kind == "put"
            await kv.revoke(lease)
            assert not (await anext(changes)).item
            await lease.lost()
            assert not lease.left

    async with fastkv.AsyncClient(address) as kv:
        with pytest.raises(RuntimeError, match="block"):
            await kv.put("lease/3", "v", lease=kv.lease(2))
        with pytest.raises(fastkv.LeaseNotFound, match="before the end"):
            await hold(kv)
