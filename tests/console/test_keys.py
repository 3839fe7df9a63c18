"""The key browser: finding, reading and, where the node lets it, writing; whatever the keys are called."""

import asyncio

import pytest

import fastkv
from tests.console.actions import MARKUP, choose, listed, opened, row, rows, search, store, stored
from tests.console.browser import Page
from tests.framework.cluster import Cluster, Node

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def store_many(node: Node, prefix: str, count: int) -> None:
    """Keys that end with 000, 001, …, and say their number as their value."""

    async def run() -> None:
        async with fastkv.AsyncClient(node.endpoint) as kv:
            await asyncio.gather(*(kv.put(f"{prefix}{number:03}", f"value {number}") for number in range(count)))

    asyncio.run(run())


# -- read-only ---------------------------------------------------------------------------------------------------------


def test_the_console_is_read_only_by_default(node: Node, page: Page) -> None:
    store(node, b"only/read", b"a value")
    opened(page, node)
    search(page, "only/", "1 key")
    choose(page, "only/read")
    page.until_text("#value", "a value")
    page.until_text("#keys-mode", "read-only")
    assert page.on("#new-key", "e.hidden")
    assert {"Edit", "Delete", "New key"}.isdisjoint(page.texts("button"))


def test_searching_and_walking(node: Node, page: Page) -> None:
    store_many(node, "walk/", 250)
    store(node, b"wall", b"w")
    opened(page, node)
    search(page, "wall", "1 key")       # or the note would be the same before the search as after it
    page.js("document.activeElement.blur()")
    page.press("/")
    assert page.focus == "pattern"
    page.fill("#pattern", "walk/")
    listed(page, "walk/", "250 keys")
    page.press("ArrowDown")     # the folder of the numbered keys
    page.press("ArrowDown")
    page.until_text("#value", "value 0")
    page.press("ArrowDown")
    page.press("ArrowDown")
    page.until_text("#value", "value 2")
    assert page.on("#list [aria-selected=true]", "e.innerText").startswith("walk/002")
    page.press("ArrowUp")
    page.until_text("#value", "value 1")
    page.click("#list .rest")
    page.until_text("#list", "walk/199")
    page.click("#list .rest")
    page.until_text("#list", "walk/249")
    assert page.texts("#list .name")[1:] == [f"walk/{number:03}" for number in range(250)]
    page.fill("#pattern", "walk/24")
    listed(page, "walk/24", "10 keys")
    search(page, "nothing", "No keys")
    # What is shown follows the store: the value, a key that comes, and one that goes.
    search(page, "walk/24", "10 keys")
    choose(page, "walk/241")
    page.until_text("#value", "value 241")
    with fastkv.connect(node.endpoint) as kv:
        kv.put("walk/241", "changed")
        kv.put("walk/24a", "new")
        kv.delete("walk/240")
    page.until_text("#value", "changed")
    page.until_text("#list", "walk/24a")
    page.until_text("#list .gone", "walk/240")


ODD_KEYS = {
    b"odd/a b:c%41?d=e#f&g+h": "odd/a b:c%41?d=e#f&g+h",
    b"odd/../..": "odd/../..",
    b"odd//x/": "odd//x/",
    b"odd/" + MARKUP: "odd/" + MARKUP.decode(),
    "odd/grüße 世界 🙂".encode(): "odd/grüße 世界 🙂",
    b"odd/back\\slash": r"odd/back\\slash",
    b"odd/\xff\x00\xc3\xa4\xc3": r"odd/\xff\x00ä\xc3",
    "odd/\u202eturned\n".encode(): r"odd/\xe2\x80\xaeturned\n",
}


@pytest.mark.sample
def test_whatever_a_key_is_called_it_is_shown_as_text_and_found(node: Node, page: Page) -> None:
    for number, key in enumerate(ODD_KEYS):
        store(node, key, b"value %d <b>bold</b>" % number)
    opened(page, node)
    search(page, "odd/", f"{len(ODD_KEYS)} keys")
    assert {line.partition(" string")[0] for line in rows(page)} == set(ODD_KEYS.values())
    for number, shown in enumerate(ODD_KEYS.values()):
        choose(page, shown)
        page.until_text("#value pre", f"value {number} <b>bold</b>")
    search(page, r"odd/\xff\x00", "1 key")
    search(page, r"odd/back\\", "1 key")
    assert page.js("document.querySelectorAll('#view-keys img, #view-keys b').length") == 0
    assert page.events("Page.javascriptDialogOpening") == []


def test_a_key_that_a_browser_cannot_request_is_reported(node: Node, page: Page) -> None:
    with fastkv.connect(node.endpoint) as kv:
        kv.put("..", "parent")
    opened(page, node)
    search(page, "..", "1 key")
    choose(page, "..")
    page.until_text("#value", "A browser cannot request the key ..")


def test_binary_values(node: Node, page: Page) -> None:
    store(node, b"binary", bytes(range(250, 256)) + b"A<i>")
    store(node, b"empty", b"x")
    with fastkv.connect(node.endpoint) as kv:
        kv.put("empty", b"")
    store(node, b"large", "ä".encode() * 50_000)
    opened(page, node)
    search(page, "binary", "1 key")
    choose(page, "binary")
    page.until_text("#value", "binary")
    page.until_text("#value pre", "000000  fa fb fc fd fe ff 41 3c 69 3e")
    assert "······A<i>" in page.text("#value pre")
    page.click("#value [data-role=Base64]")
    page.until_text("#value pre", "+vv8/f7/QTxpPg==")
    search(page, "empty", "1 key")
    choose(page, "empty")
    page.until_text("#value", "The value is empty.")
    search(page, "large", "1 key")
    choose(page, "large")
    page.click("#value [data-role=Text]")
    page.until_text("#value", "Showing the first 64.0 KiB.")
    assert page.text("#value pre") == "ä" * 32_768


# -- writing -----------------------------------------------------------------------------------------------------------


def edit(page: Page, text: str) -> None:
    page.click("#value [data-role=edit]")
    page.until("document.activeElement.id === 'edited'")
    page.fill("#edited", text)


def test_editing_creating_and_deleting(cluster: Cluster, page: Page) -> None:
    node = cluster.followers()[0]
    with fastkv.connect(node.endpoint) as kv:       # it tries again where leaders still change after the start
        kv.put("edit/one", "first", ttl=1000)
    opened(page, node)
    search(page, "edit/", "1 key")
    choose(page, "edit/one")
    page.until_text("#value pre", "first")
    edit(page, 'second\n"line" <b>')
    page.click("#value button[type=submit]")
    page.until_text("#value pre", "second")
    assert stored(node, b"edit/one") == b'second\n"line" <b>'
    assert 0 < node.request("GET", "/kv/edit/one")[1]["ttl"] <= 1000, "it ends when it would have ended"
    # A new key, with a name that is no text.
    page.click("#new-key")
    page.click("[data-role=encoded-key]")
    page.fill("#new-name", r"edit/\xfftwo")
    page.fill("#edited", "made here")
    page.click("#value button[type=submit]")
    page.until_text("#value pre", "made here")
    page.until_text("#list", r"edit/\xfftwo")
    assert stored(node, b"edit/\xfftwo") == b"made here"
    # Deleted once it was confirmed, and not before.
    page.click("#value [data-role=delete]")
    page.until("document.querySelector('#confirm').open")
    assert page.text("#confirm-text") == r"Delete edit/\xfftwo?"
    page.press("Escape")
    page.until("!document.querySelector('#confirm').open")
    assert stored(node, b"edit/\xfftwo") == b"made here"
    page.click("#value [data-role=delete]")
    page.click("#confirm-yes")
    page.until_text("#value", "Deleted.")
    assert stored(node, b"edit/\xfftwo") is None
    page.until_text("#listing-note", "1 key")


def test_nothing_is_overwritten_that_was_not_shown(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"race/edited", b"mine")
    store(node, b"race/deleted", b"mine")
    opened(page, node)
    search(page, "race/", "2 keys")
    choose(page, "race/edited")
    page.until_text("#value pre", "mine")
    edit(page, "mine, later")
    revision = store(node, b"race/edited", b"theirs")
    page.until_text("#value [data-role=note]", "Another client changed this key")
    page.click("#value button[type=submit]")
    page.until_text("#value [data-role=note]", f"Nothing was changed: the key is now at revision {revision}.")
    assert page.on("#edited", "e.value") == "mine, later", "what was typed is not lost"
    assert stored(node, b"race/edited") == b"theirs"
    page.press("Escape")
    page.until("document.querySelector('#value [data-role=edit]')")       # the form had their value, too, and more room
    page.until_text("#value pre", "theirs")
    # The same for a key that is to be deleted, and for a new one.
    choose(page, "race/deleted")
    page.until_text("#value pre", "mine")
    page.click("#value [data-role=delete]")
    page.until("document.querySelector('#confirm').open")
    store(node, b"race/deleted", b"theirs")
    page.click("#confirm-yes")
    page.until_text("#value [data-role=note]", "Nothing was changed")
    assert stored(node, b"race/deleted") == b"theirs"
    page.click("#new-key")
    page.fill("#new-name", "race/edited")
    page.fill("#edited", "new?")
    page.click("#value button[type=submit]")
    page.until_text("#value [data-role=note]", "Nothing was changed: the key is now at revision")
    assert stored(node, b"race/edited") == b"theirs"


OTHER = "#value [data-role=other] pre"
OVER = "#value [data-role=over]"


def test_a_conflict_shows_the_other_value_and_can_be_resolved(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"go/on", b"first")
    opened(page, node)
    search(page, "go/", "1 key")
    choose(page, "go/on")
    page.until_text("#value pre", "first")
    edit(page, "mine")
    store(node, b"go/on", b"theirs")
    page.until_text(OTHER, "theirs")
    # Over what was shown, and over nothing newer.
    store(node, b"go/on", b"theirs, later")
    page.click(OVER)
    page.until_text(OTHER, "theirs, later")
    assert page.on("#edited", "e.value") == "mine"
    assert stored(node, b"go/on") == b"theirs, later"
    assert page.texts("#value .actions button") == ["Overwrite", "Cancel"], "to save as before is of no use"
    page.click(OVER)
    page.until_text("#value pre", "mine")
    assert stored(node, b"go/on") == b"mine"
    # Deleted meanwhile, it can be made anew.
    edit(page, "mine again")
    node.request("DELETE", "/kv/go%2Fon")
    page.until_text(OVER, "Recreate key")
    page.click(OVER)
    page.until_text("#value pre", "mine again")
    # To delete it, too, takes a look at what it holds by then.
    page.click("#value [data-role=delete]")
    page.until("document.querySelector('#confirm').open")
    store(node, b"go/on", b"\xff\x00")
    page.click("#confirm-yes")
    page.until_text(OTHER, "/wA=")
    page.click(OVER)
    page.until_text("#value", "Deleted.")
    assert stored(node, b"go/on") is None


def test_a_write_cancels_a_reload_that_would_show_its_conflict_twice(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"late/read", b"first")
    opened(page, node)
    search(page, "late/", "1 key")
    choose(page, "late/read")
    page.click("#value [data-role=delete]")
    page.js("""{
      const send = fetch;
      window.fetch = (url, options) => {
        if (window.held || !String(url).includes('late%2Fread?')) return send(url, options);
        window.held = options.signal;
        return new Promise(() => {});
      };
    } true""")
    store(node, b"late/read", b"theirs")
    page.until("Boolean(window.held)")
    page.click("#confirm-yes")
    page.until("held.aborted")
    assert page.js("held.reason.name") == "AbortError"      # not the request's timeout
    page.until_text(OTHER, "theirs")


def test_a_new_key_that_exists_can_be_replaced_or_renamed(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"taken/one", b"theirs")
    opened(page, node)
    search(page, "taken/", "1 key")
    page.click("#new-key")
    page.fill("#new-name", "taken/one")
    page.fill("#edited", "mine")
    page.click("#value button[type=submit]")
    page.until_text(OTHER, "theirs")
    page.fill("#new-name", "taken/two")
    assert page.texts("#value .actions button") == ["Save", "Cancel"], "the other key is none of its business"
    page.click("#value button[type=submit]")
    page.until_text("#value pre", "mine")
    assert (stored(node, b"taken/one"), stored(node, b"taken/two")) == (b"theirs", b"mine")


def test_on_a_phone_a_value_opens_where_it_is_seen(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store_many(node, "phone/", 40)
    page.resize(390, 844, phone=True)
    opened(page, node)
    search(page, "phone/", "40 keys")
    choose(page, "phone/035")
    shown = "document.querySelector('#value pre').getBoundingClientRect()"
    page.until(f"(box => box.top >= 0 && box.bottom <= innerHeight)({shown})")
    page.click("#back")
    page.until("document.activeElement.title === 'phone/035'")
    assert page.on(row("phone/035"), "e.getBoundingClientRect().bottom <= innerHeight")


def test_bytes_that_a_text_field_would_change_are_edited_as_base64(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"bytes/crlf", b"a\r\nb")
    opened(page, node)
    search(page, "bytes/crlf", "1 key")
    choose(page, "bytes/crlf")
    page.until_text("#value pre", "a")
    page.click("#value [data-role=edit]")
    page.until("document.querySelector('#edited')")
    assert page.on("#edited", "e.value") == "YQ0KYg=="
    page.fill("#edited", "no base64!")
    page.click("#value button[type=submit]")
    page.until_text("#value [data-role=note]", "The value is not valid base64.")
    page.fill("#edited", "AP8=")
    page.click("#value button[type=submit]")
    page.until_text("#value pre", "00 ff")
    assert stored(node, b"bytes/crlf") == b"\x00\xff"


def test_a_write_whose_answer_is_lost_is_sent_again_and_done_once(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    store(node, b"lost/answer", b"before")
    opened(page, node)
    search(page, "lost/", "1 key")
    choose(page, "lost/answer")
    page.until_text("#value pre", "before")
    page.js(
        "(ask => { window.fetch = async (url, options) => { const answer = await ask(url, options); "
        "if (options?.method === 'PUT') { window.fetch = ask; throw new TypeError('cut') } return answer } })"
        "(window.fetch.bind(window))"
    )
    edit(page, "after")
    page.click("#value button[type=submit]")
    page.until_text("#value [data-role=note]", "The write may or may not have been applied")
    done = node.request("GET", "/kv/lost%2Fanswer")[1]
    assert (done["value"], done["version"]) == ("after", 2)
    page.click("#value button[type=submit]")
    page.until_text("#value pre", "after")
    assert node.request("GET", "/kv/lost%2Fanswer")[1] == done, "the second try is the first one's answer"
