"""Durations as `timedelta`, and strings where a collection is expected."""

from datetime import timedelta

import pytest

import fastkv

HOUR = timedelta(hours=1)


def test_a_ttl_or_wait_may_be_a_timedelta(address: str) -> None:
    with fastkv.connect(address) as kv:
        kv.put("delta/put", "v", ttl=HOUR)
        kv.put_many({"delta/many": "v"}, ttl=HOUR)
        kv.incr("delta/incr", ttl=HOUR)
        with kv.txn() as t:
            t.put("delta/txn", "v", ttl=HOUR)
        assert [3000 < (item.ttl or 0) < 3700 for item in kv.scan(prefix="delta/")] == [True] * 4
        assert kv.keep_alive(kv.grant(HOUR)) == 3600
        with kv.lease(HOUR) as lease:
            assert lease.left > 1000
        with kv.lock("delta", ttl=HOUR, wait=HOUR):
            assert not kv.lock("delta", wait=timedelta(0)).acquire()
        assert kv.barrier("delta", 1, ttl=HOUR, wait=HOUR).wait()
        with pytest.raises(ValueError, match="greater than 0"):
            kv.put("delta/put", "v", ttl=-HOUR)


def test_a_string_is_not_silently_split_into_keys(address: str) -> None:
    with fastkv.connect(address) as kv:
        for key in ("abc", b"abc"):
            with pytest.raises(TypeError, match="a list of keys"):
                kv.get_many(key)
        for pair in (("id", "42"), ("key", "value")):
            with pytest.raises(ValueError, match="pairs"):
                kv.put_many(pair)
        assert not kv.get("i")
