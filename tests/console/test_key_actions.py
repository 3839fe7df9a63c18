"""TTLs, renaming, new keys of each type, finding an element, and deleting by pattern."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from tests.console.actions import fill_in, opened, rows, search, select
from tests.framework.clients import redis_client

pytestmark = pytest.mark.e2e


@pytest.fixture
def client(cluster):
    with redis_client(cluster.leader(), db=5) as connected:
        yield connected
        connected.flushdb()


def test_a_ttl_is_set_changed_and_removed(cluster, client, page):
    client.rpush("queue", "job")
    opened(page, cluster.followers()[0], "keys?db=5&key=queue")
    for typed, seconds in ("2 h", 7200), ("1d 30min", 88_200):
        fill_in(page, "ttl", typed)
        page.until("!document.querySelector('#editor').open")
        assert seconds - 300 < client.ttl("queue") <= seconds
        page.until_text("#value", "expires at")
    for typed in "0", "-5", "1,5 h", "1 000":
        fill_in(page, "ttl", typed)
        page.until_text("#editor .bad", "Enter a positive time")
        page.press("Escape")
    page.click("[data-role=ttl]")
    page.click("#editor [data-role=Remove]")
    page.until("!document.querySelector('#value').innerText.includes('expires at')")
    assert client.ttl("queue") == -1


@pytest.mark.parametrize(
    ("write", "button", "read"),
    [("SET busy", "[data-role=ttl]", "/kv/busy"), ("HSET busy field", "td button", "/elements")],
)
def test_a_click_counts_although_the_key_changes_during_it(cluster, client, page, write, button, read):
    client.execute_command(*write.split(), "before")
    opened(page, cluster.followers()[0], "keys?db=5&key=busy")
    page.until_text("#value", "before")
    with page.clicking(f"#value {button}"):
        page.js("performance.clearResourceTimings()")
        client.execute_command(*write.split(), "during")
        page.until(f"performance.getEntriesByType('resource').some(e => e.name.includes({read!r}))")
        page.js("new Promise(drawn => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
    assert page.on("#editor", "e.open")
    page.until_text("#value", "during")


def test_a_renamed_key_keeps_its_ttl_and_replaces_no_other(cluster, client, page):
    client.set("old", "value", ex=1000)
    client.set("taken", "other")
    opened(page, cluster.followers()[0], "keys?db=5&key=old")
    fill_in(page, "rename", "taken")
    page.until_text("#editor .bad", "a key with this name exists")
    page.fill("#editor [name=name]", 'new "\\x41" <b>')
    page.press("Enter")
    page.until_text("#value h3", "<b>")
    assert client.mget("old", "taken", 'new "\\x41" <b>') == [None, b"other", b"value"]
    assert client.ttl('new "\\x41" <b>') > 0


@pytest.mark.parametrize(
    ("kind", "fields", "command", "expected"),
    [
        ("list", {"value": "v"}, "LINDEX k 0", b"v"),
        ("hash", {"field": "f", "value": "v"}, "HGET k f", b"v"),
        ("set", {"member": "m"}, "SPOP k", b"m"),
        ("zset", {"member": "m", "score": "1.5"}, "ZCOUNT k 1.5 1.5", 1),
        ("stream", {"field": "f", "value": "v"}, "XLEN k", 1),
        ("json", {}, "JSON.GET k", b'{"a":1.0}'),
    ],
)
def test_a_key_of_each_type_is_created_unless_it_exists(cluster, client, page, kind, fields, command, expected):
    client.set("k", "in the way")
    opened(page, cluster.followers()[0], "keys?db=5")
    page.click("#new-key")
    page.fill("#new-name", "k")
    page.fill("#edited", '{"a": 1.0}')
    select(page, "#new-type", kind)
    page.click("#value [type=submit]")
    for name, text in fields.items():
        page.fill(f"#editor [name={name}]", text)
    if fields:
        page.click("#editor [data-role=Save]")
    page.until_text("#editor" if fields else "#value", "the key already exists")
    assert client.getdel("k") == b"in the way"
    if fields:
        page.click("#editor [data-role=Save]")
    else:
        page.fill("#new-name", "k")
        page.click("#value [type=submit]")
    page.until_text("#list", kind)
    assert client.execute_command(*command.split()) == expected


@pytest.mark.parametrize("kind", ["hash", "set", "zset"])
def test_an_element_is_found_among_20000(cluster, client, page, kind):
    names = {f"user:{number}": number for number in range(20_000)} | {"a*b": 1}
    add = {"hash": lambda: client.hset("k", mapping=names), "set": lambda: client.sadd("k", *names)}
    add.get(kind, lambda: client.zadd("k", names))()
    opened(page, cluster.followers()[0], "keys?db=5&key=k")
    cells = "#value td:first-child"

    def find(text, first):
        page.fill("#value [data-role=find]", text)
        page.press("Enter")
        page.until(f"document.querySelector('#value td, #value .nothing')?.textContent.startsWith({first!r})")
        return page.texts(cells)

    assert find("r:19999", "user:19999") == ["user:19999"]
    assert find("none", "Nothing found.") == []
    assert sorted(find("*:1234?", "user:1234")) == [f"user:1234{digit}" for digit in range(10)]
    assert find("\\*", "a*b") == ["a*b"]
    found = find("user:1", "user:1")
    assert (found[0], found.count("user:1")) == ("user:1", 1), "the equal one is first of 11,111"
    find("r:19999", "user:19999")
    page.until(f"document.querySelectorAll('{cells}').length === 1")
    page.click("#value td .link")
    page.click("#editor [data-role=Remove]")
    page.until_text("#value", "Nothing found.")


def test_keys_are_counted_although_the_last_dialog_has_only_just_closed(cluster, client, page):
    client.set("job", "v")
    opened(page, cluster.followers()[0], "keys?db=5&q=job&key=job")
    page.click("#value [data-role=ttl]")
    page.until("document.querySelector('#editor').open")
    page.js("(document.querySelector('#editor').close(), document.querySelector('#delete-all').click())")
    page.click("#editor [data-role=Delete]")
    page.until_text("#editor .note", "Deleted 1 key.")
    assert client.dbsize() == 0


def test_a_pattern_is_counted_and_sampled_before_it_is_deleted(cluster, client, page):
    client.mset({f"job:{number:04}:{end}": "v" for number in range(1500) for end in ("log", "data")})
    client.rpush("job:list:log", "kept, because of its type")
    opened(page, cluster.followers()[0], "keys?db=5&type=string")
    assert not page.texts("#delete-all"), "without a search, it would delete everything"
    search(page, "job:*:log", "")
    page.click("#delete-all")
    page.until_text("#editor .note", "1,500 keys.")
    assert page.texts("#editor li") == [*(f"job:{number:04}:log" for number in range(10)), "…"]
    assert client.dbsize() == 3001
    page.click("#editor [data-role=Delete]")
    page.until_text("#editor .note", "Deleted 1,500 keys.")
    assert (client.dbsize(), client.keys("*:log")) == (1501, [b"job:list:log"])


@pytest.mark.long
def test_a_deletion_can_be_stopped_and_reports_exactly_what_it_did(cluster, client, page):
    for first in range(0, 300_000, 5000):
        client.mset({f"job:{number}": "v" for number in range(first, first + 5000)})
    opened(page, cluster.followers()[0], "keys?db=5&q=job:")
    page.click("#delete-all")
    page.until_text("#editor .note", "300,000 keys.")
    page.click("#editor [data-role=Delete]")
    page.click("#editor [data-role=Stop]")
    report = page.until_text("#editor .note", "Stopped after")
    assert report == f"Stopped after {300_000 - client.dbsize():,} keys."
    assert page.on("#editor progress", "e.value") == 300_000 - client.dbsize()


def test_a_queue_that_changes_constantly_is_deleted(cluster, client, page):
    stopped = Event()

    def work():
        while not stopped.is_set():
            client.pipeline().rpushx("busy:wait", "job").lpushx("busy:active", "job").execute()

    for key in "busy:wait", "busy:active":
        client.rpush(key, "job")
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        try:
            opened(page, cluster.followers()[0], "keys?db=5&q=busy:&key=busy:wait")
            page.click("[data-role=delete]")
            page.until_text("#confirm-text", "with all its elements")
            page.click("#confirm-yes")
            page.until("!document.querySelector('#value table')")
            page.click("#delete-all")
            page.click("#editor [data-role=Delete]")
            page.until_text("#editor .note", "Deleted")
        finally:
            stopped.set()
        worker.result()
    assert client.dbsize() == 0


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_folders_come_before_100000_keys(cluster, client, page):
    for first in range(0, 100_000, 5000):
        client.mset({f"a{number:05x}-x": "v" for number in range(first, first + 5000)})
    client.mset({"bull:1": "v", "bull:2": "v", "session:1": "v", "session:2": "v", "z": "v"})
    opened(page, cluster.followers()[0], "keys?db=5")
    page.until_text("#list", "session:")
    assert rows(page)[:3] == ["bull: 2 keys", "session: 2 keys", "a00000-x string · 1 B"]
    page.click("#list .rest")
    page.until_text("#list", "a00080-x")
    client.delete("bull:1", "bull:2")
    # The page rests for fifty times as long as its last search took.
    page.until("!document.querySelector('#list').innerText.includes('bull:')", within_s=1500)
    assert rows(page)[:2] == ["session: 2 keys", "a00000-x string · 1 B"]
