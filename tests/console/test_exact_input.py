"""What is typed into the console is what is stored, and the table shows what is stored."""

from base64 import b64encode

import pytest

from tests.console.actions import opened
from tests.framework.clients import redis_client

pytestmark = [pytest.mark.e2e, pytest.mark.long]

JSON = r'{"note": "a\nb", "path": "C:\\temp"}'
TYPED = r"C:\temp\new\x41\\ ä🙂"
UNUSUAL = [b"a\r\nb\r", b"\xff\0\\x41", b"\n\tlead and trail \n", "\ufeff\u200b\u2028".encode(), JSON.encode(), b""]


@pytest.fixture
def client(cluster):
    with redis_client(cluster.leader()) as connected:
        yield connected
        connected.delete("exact", TYPED)


def save(page):
    page.click("#editor [data-role=Save]")
    page.until("!document.getElementById('editor').open")


@pytest.mark.parametrize(("create", "typed", "read"), [
    pytest.param("HSET exact f v", {"field": TYPED, "value": JSON}, "HGETALL exact", marks=pytest.mark.sample),
    ("RPUSH exact v", {"value": f"{TYPED}\n{JSON}"}, "LRANGE exact 0 -1"),
    ("SADD exact v", {"member": JSON}, "SMEMBERS exact"),
    ("ZADD exact 1 v", {"member": TYPED, "score": "2"}, "ZRANGE exact 0 -1 WITHSCORES"),
    ("XADD exact * f v", {"field": TYPED, "value": JSON}, "XRANGE exact - +"),
])  # fmt: skip
def test_a_new_element_is_stored_as_typed(cluster, page, client, create, typed, read):
    client.execute_command(*create.split())
    opened(page, cluster.leader(), "keys?key=exact")
    page.click("#value [data-role=Add]")
    for name, text in typed.items():
        page.fill(f"#editor [name={name}]", text)
    save(page)
    stored = repr(client.execute_command(*read.split()))
    assert all(repr(text.encode()) in stored for name, text in typed.items() if name != "score")


@pytest.mark.parametrize("data", UNUSUAL)
def test_opening_and_saving_changes_nothing(cluster, page, client, data):
    client.hset("exact", data, data)
    opened(page, cluster.leader(), "keys?key=exact")
    page.click("#value td button")
    save(page)
    assert client.hgetall("exact") == {data: data}
    client.set("exact", data)
    page.click("#value [data-role=edit]")
    page.click("#value [type=submit]")
    page.until("document.querySelector('#value [data-role=edit]')")
    assert client.get("exact") == data


def test_bytes_are_entered_as_base64(cluster, page, client):
    client.rpush("exact", "text")
    opened(page, cluster.leader(), "keys?key=exact")
    page.click("#value td button")
    page.click("[data-role=encoded-value]")
    assert page.on("#editor [name=value]", "e.value") == b64encode(b"text").decode()
    page.fill("#editor [name=value]", JSON)
    page.click("#editor [data-role=Save]")
    page.until_text("#editor .bad", "not valid base64")
    page.fill("#editor [name=value]", b64encode(b"a\r\n").decode())
    page.click("[data-role=encoded-value]")
    page.until_text("#editor .bad", "cannot be edited as text")
    save(page)
    assert client.lrange("exact", 0, -1) == [b"a\r\n"]


def test_a_new_key_is_stored_as_typed(cluster, page, client):
    opened(page, cluster.leader())
    page.click("#new-key")
    page.fill("#new-name", TYPED)
    page.fill("#edited", JSON)
    page.click("#value [type=submit]")
    page.until_text("#value .note", "version 1")
    assert client.get(TYPED) == JSON.encode()


def test_the_table_tells_different_values_apart(cluster, page, client):
    damaged = '{"note": "a\nb", "path": "C:\\temp"}'
    client.rpush("exact", JSON, damaged, "a\r\n", r"a\r\n", "a\n", "€" * 400)
    opened(page, cluster.leader(), "keys?key=exact")
    page.click("#value [data-role=JSON]")
    page.until_text("#value tbody", JSON)
    shortened = "€" * 341 + "… (1.17 KiB)"
    assert page.texts("td[data-column=value]") == [JSON, damaged, r"a\r\n", r"a\r\n", r"a\n", shortened]
    assert page.texts("td .escaped") == [r"a\r\n", r"a\n"]
