"""Redis collections in the value pane."""

import pytest
import redis

from tests.console.actions import FITS, choose, opened, search
from tests.console.browser import Page
from tests.framework.cluster import Cluster, eventually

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
        assert page.on("[data-role=Next]", "e.ariaDisabled") == "true"
        client.rpush("typed/list", "pushed")
        page.until_text("#value tbody", "pushed")       # still on the second page
        page.click("[data-role=Previous]")
        page.until_text("#value tbody", "job 49")

        assert not page.js("document.querySelector('[data-role=edit]')")
        page.click("[data-role=delete]")
        page.click("#confirm-yes")
        page.until_text("#value", "Deleted.")
        assert client.delete(*client.keys("typed/*")) == 4


@pytest.mark.parametrize(("kind", "end", "suffix"), [("list", "Tail", ""), ("stream", "Newest", "-1")])
@pytest.mark.long
@pytest.mark.sample
def test_a_collection_opens_at_either_end_or_at_a_position(node, page, kind, end, suffix):
    def add(*numbers):
        for number in numbers:
            client.rpush(kind, "v") if kind == "list" else client.xadd(kind, {"f": "v"}, f"{number}-1")

    def until_first(*numbers):
        eventually(lambda: page.texts("#value td:first-child")[:2] == [f"{number}{suffix}" for number in numbers])

    with redis.Redis(port=node.raft_port) as client:
        add(*range(200))
        opened(page, node, f"keys?key={kind}")
        until_first(0, 1)
        page.click(f"[data-role={end}]")
        until_first(199, 198)
        page.fill("[data-role=jump]", "1")
        add(200)
        until_first(200, 199)
    page.type("20")     # the change has not disturbed the field
    page.press("Enter")
    until_first(120, 119)
    assert page.js("location.hash") == f"#keys?key={kind}&order=desc&at=120"
    for button, first in ("Next", 70), ("Previous", 120), ("Previous", 170), ("Previous", 200):
        page.click(f"[data-role={button}]")
        until_first(first, first - 1)
    page.js("history.back()")
    until_first(170, 169)
    page.fill("[data-role=jump]", "last")
    page.press("Enter")
    page.until_text("#value .bad", f"for a {kind}, not 'last'")


def test_json_is_indented_without_changing_it(node, page):
    stored = f'{{"id":12345678901234567890,"id":[1.0,{{}}],"to":"{MARKUP}, {{"}}'
    shown = f'{{\n  "id": 12345678901234567890,\n  "id": [\n    1.0,\n    {{}}\n  ],\n  "to": "{MARKUP}, {{"\n}}'
    with redis.Redis(port=node.raft_port) as client:
        client.set("json:string", stored)
        client.rpush("json:list", stored, "{not JSON}")
    opened(page, node, "keys?key=json:string")
    page.until_text("#value pre", shown)
    page.click("[data-role=Text]")
    assert page.text("#value pre") == stored
    choose(page, "json:list")
    assert page.texts("#value td:last-child") == [shown, "{not JSON}"]
    page.click("[data-role=JSON]")
    assert page.text("#value td:last-child") == stored
