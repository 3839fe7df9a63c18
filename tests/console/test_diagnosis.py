"""The reports, the sizes of keys, consumer groups, and editing elements."""

import pytest

from tests.console.actions import FITS, choose, opened, search
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long]
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def call(cluster, page):
    node = cluster.followers()[0]
    with raw_redis(node, client_name="mail-worker") as execute:
        yield execute
        execute("DEL", *execute("KEYS", "found:*"))


def test_the_reports(cluster, page, call, tmp_path):
    def follow(key, expected):
        page.js(f"[...document.querySelectorAll('#report a')].find((e) => e.textContent === '{key}').click()")
        page.until_text("#value", expected)
        assert page.text("#value h3") == key
        page.js("history.back()")
        page.until("document.querySelector('#report a')?.checkVisibility()")

    call("RPUSH", f"found:{MARKUP}:wait", *["job" * 1000] * 3000)
    call("MSET", *(word for number in range(700) for word in (f"found:user:{number}:name", "v")))
    call("EVAL", "local began = os.clock() while os.clock() - began < 0.3 do end", 1, "found:user:7:name", MARKUP)
    opened(page, cluster.leader(), "diagnosis")
    page.click("[data-report=usage]")
    page.until_text("#report", f"found:{MARKUP}:wait")
    follow(f"found:{MARKUP}:wait", "3,000 elements")
    for prefix, count in (("found:", 701), ("found:user:", 700)):
        page.js(f"[...document.querySelectorAll('#report a')].find((e) => e.textContent === '{prefix}').click()")
        page.until_text("#report-note", f"{count} keys below {prefix}")
        page.screenshot(tmp_path / f"usage-{count}.png")

    page.click("[data-report=hotkeys]")
    eventually(lambda: call("GET", "found:hot") or "found:hot" in page.text("#report"), within_s=60, what="a hot key")
    follow("found:hot", "The key does not exist")
    for name, expected in (("clients", "mail-worker"), ("slowlog", MARKUP)):
        page.click(f"[data-report={name}]")
        page.until_text("#report", expected)
    follow("found:user:7:name", "1 B")
    page.resize(360, 740, phone=True)
    page.until(FITS)


def test_a_stream_shows_its_groups(cluster, page, call, tmp_path):
    for number in range(1, 6):
        call("XADD", "found:events", number, "job", number)
    call("XGROUP", "CREATE", "found:events", "mailers", 0)
    call("XREADGROUP", "GROUP", "mailers", "first", "COUNT", 2, "STREAMS", "found:events", ">")
    call("SET", "found:text", "hello")
    opened(page, cluster.leader())
    search(page, "found:", "2 keys")
    page.until_text("#list", "stream · 5")
    assert page.texts("#list .size") == ["stream · 5", "string · 5 B"]
    choose(page, "found:events")
    page.until_text("#value", "oldest pending")
    assert page.texts("[data-role=groups] td") == ["mailers", "1", "3", "2", "2-0"]
    assert page.texts("[data-role=pending] td:first-child") == ["1-0", "2-0"]
    page.screenshot(tmp_path / "groups.png", whole=True)
    call("XADD", "found:events", 6, "job", 6)
    page.until_text("#list", "stream · 6")


@pytest.mark.sample
def test_an_element_is_edited_unless_it_has_changed(cluster, page, call, tmp_path):
    def finish(button):
        page.click(f"#editor [data-role={button}]")
        page.until("!document.getElementById('editor').open")

    call("HSET", "found:hash", b"\xff\\\r\n", "old")
    opened(page, cluster.leader())
    search(page, "found:", "1 key")
    choose(page, "found:hash")
    page.until_text("#value tbody", "old")
    page.click("#value .link")
    page.fill("#editor [name=value]", "new")
    call("HSET", "found:hash", b"\xff\\\r\n", "another")
    page.click("#editor [data-role=Save]")
    page.until_text("#editor", "the element has changed")
    page.screenshot(tmp_path / "editor.png")
    call("HSET", "found:hash", b"\xff\\\r\n", "old")
    finish("Save")
    assert call("HGETALL", "found:hash") == [b"\xff\\\r\n", b"new"]
    page.until_text("#value tbody", "new")
    page.on("#value [data-role=Add]", "e.click()")
    page.fill("#editor [name=field]", "added")
    finish("Save")
    page.until_text("#value .note", "2 elements")
    page.on("#value .link", "e.click()")
    finish("Remove")
    assert call("HLEN", "found:hash") == 1
