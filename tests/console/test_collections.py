"""Redis collections in the value pane."""

from __future__ import annotations

import pytest
import redis

from tests.console.actions import FITS, choose, opened, search
from tests.console.browser import Page
from tests.framework.cluster import Cluster

pytestmark = pytest.mark.e2e

MARKUP = "<img src=x onerror=alert(1)>"


def test_collections_are_shown_paged_and_deleted(cluster: Cluster, page: Page) -> None:
    node = cluster.followers()[0]
    with redis.Redis("127.0.0.1", node.raft_port, socket_timeout=60) as client:
        client.rpush("typed/list", *(f"job {number}" for number in range(60)))
        client.hset("typed/hash", MARKUP, b"\xff\n")
        client.sadd("typed/set", "m" * 5000)
        client.zadd("typed/zset", {"low": 1.1, "high": float("inf")})
        client.xadd("typed/stream", {"a": "1", "b": "2"}, "5-1")
        opened(page, node)
        search(page, "typed/", "5 keys")
        for name, cells in {
            "hash": [MARKUP, r"\xff\n"],
            "zset": ["0", "low", "1.1", "1", "high", "inf"],
            "stream": ["5-1", "a: 1\nb: 2"],
            "set": ["m" * 1024 + "… (4.88 KiB)"],
        }.items():
            choose(page, f"typed/{name}")
            page.until_text("#value .note", f"· {name} ·")
            assert page.texts("#value td:not(:has(button))") == cells
            assert page.js(FITS)

        choose(page, "typed/list")
        page.until_text("#value .note", "list · 60 elements")
        assert len(page.texts("#value tbody tr")) == 50
        page.click("[data-role=Next]")
        page.until_text("#value tbody", "job 59")
        assert page.on("[data-role=Next]", "e.disabled")
        client.rpush("typed/list", "pushed")
        page.until_text("#value tbody", "pushed")       # still on the second page
        page.click("[data-role=Previous]")
        page.until_text("#value tbody", "job 49")

        assert not page.js("document.querySelector('[data-role=edit]')")
        page.click("[data-role=delete]")
        page.click("#confirm-yes")
        page.until_text("#value", "Deleted.")
        assert client.delete(*client.keys("typed/*")) == 4
