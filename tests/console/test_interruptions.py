"""The key browser when responses are late or fail, and when the user or another client acts meanwhile."""

import json

import pytest

from tests.console.actions import choose, opened, row, rows, search
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

IN_PANE = "document.activeElement.closest('#value')"


@pytest.fixture(scope="module")
def node(browser, tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("writable"), 1, settings={"console": {"writes": True}}) as (started,):
        yield started


@pytest.fixture
def client(node):
    with redis_client(node) as connected:
        connected.flushall()
        yield connected


def hold(page, part):
    """Delay the responses for URLs that contain `part`. Return a function that lets the page handle them."""
    gate = f"window[{json.dumps(part)}]"
    page.js(f"""{{
      const [send, gate] = [fetch, {gate} = Promise.withResolvers()];
      window.fetch = async (url, options) => {{
        const response = await send(url, options);
        if (!String(url).includes({json.dumps(part)})) return response;
        const text = await response.text();
        gate.isReached = true;
        await gate.promise;
        return Object.assign(response, {{ text: () => text }});
      }};
    }} true""")

    def release():
        page.until(f"{gate}.isReached")
        page.js(f"{gate}.resolve(), new Promise((done) => setTimeout(done))")

    return release


def requests(page, part):
    return sum(part in event["request"]["url"] for event in page.events("Network.requestWillBeSent"))


def await_polls(page, count):
    wanted = requests(page, "/overview") + count
    eventually(lambda: requests(page, "/overview") >= wanted, within_s=60)


@pytest.mark.sample
def test_a_conflict_does_not_offer_to_overwrite_another_key(node, client, page):
    client.mset({"one": "first", "two": "second"})      # with the same revision
    opened(page, node)
    page.click("#new-key")
    page.fill("#new-name", "one")
    release = hold(page, "kv/one?consistency")
    page.press("Enter")
    page.fill("#new-name", "two")
    release()
    page.on("[data-role=over]:not([hidden])", "e.click()")
    page.until("!document.querySelector('[data-busy]')")
    assert client.get("two") == b"second"
    assert page.focus == "new-name"


def test_a_late_page_does_not_move_another_collection(node, client, page):
    client.rpush("one", *range(300)), client.rpush("two", 1)
    opened(page, node, "keys?key=one&at=200")
    release, _ = hold(page, "reverse=true"), hold(page, "kv/two")
    page.click("[data-role=Previous]")
    page.click(row("two"))
    release()
    assert page.js("location.hash") == "#keys?key=two"


def test_next_does_not_use_the_cursor_of_a_page_that_was_left(node, client, page):
    client.rpush("jobs", *range(300))
    opened(page, node, "keys?key=jobs")
    release = hold(page, "reverse=true")
    page.click("[data-role=Tail]")
    page.click("[data-role=Next]")
    release()
    eventually(lambda: page.text("#value td") != "0")
    assert page.text("#value td") == "299"


def test_a_late_write_does_not_close_the_next_editor(node, client, page):
    client.rpush("jobs", 1)
    opened(page, node, "keys?key=jobs")
    release = hold(page, "elements/jobs?db")
    page.click("[data-role=Add]")
    page.click("[data-role=Save]")
    page.press("Escape")
    page.click("[data-role=Add]")
    release()
    assert page.on("#editor", "e.open")


def test_a_large_element_is_saved(node, client, page):
    client.rpush("jobs", "word " * 40_000)
    opened(page, node, "keys?key=jobs")
    page.click("#value td button")
    page.on("#editor textarea", "void (e.value += 'end')")
    page.click("[data-role=Save]")
    assert page.events("Runtime.exceptionThrown") == []
    eventually(lambda: client.lindex("jobs", 0) == b"word " * 40_000 + b"end")


@pytest.mark.parametrize("route", ["kv", "elements"])
def test_a_value_that_could_not_be_read_is_read_again(node, client, page, route):
    client.rpush("jobs", "first job")
    opened(page, node)
    page.call("Network.setBlockedURLs", urls=[f"*/{route}/*"])
    choose(page, "jobs")
    page.until_text("#value", "not responding")
    page.call("Network.setBlockedURLs", urls=[])
    page.until_text("#value", "first job")


def test_a_rejected_search_is_not_repeated(node, client, page):
    client.set("a" * 4000, "v")
    opened(page, node)
    page.fill("#pattern", f"*{'a' * 100}b*")
    page.until_text("#listing-note", "shorter pattern")
    client.set("changed", "v")
    await_polls(page, 3)
    assert requests(page, "match=") == 1


def test_deep_folders_do_not_all_open(node, client, page):
    client.mset({"a:" * 60 + end: "v" for end in "xy"})
    opened(page, node)
    assert len(rows(page)) < 20


def test_a_changing_value_keeps_the_focus_and_its_scroll_position(node, client, page):
    client.set("log", "line\n" * 500)
    opened(page, node, "keys?key=log")
    page.click("#value pre")
    page.on("#value pre", "e.scrollTop = 300")
    client.append("log", "last")
    page.until_text("#value pre", "last")
    assert page.on("#value pre", "[e === document.activeElement, e.scrollTop]") == [True, 300]


@pytest.mark.parametrize(("clicks", "text"), [
    (["[data-role=edit]", "#value [type=submit]"], "version 2"),
    (["[data-role=delete]", "#confirm-yes"], "Deleted."),
    (["#new-key", "#new-name", "#value [type=submit]"], "version 1"),
])  # fmt: skip
def test_the_focus_stays_in_the_pane_after_a_write(node, client, page, clicks, text):
    client.set("name", "v")
    opened(page, node, "keys?q=n&key=name")
    for selector in clicks:
        page.click(selector)
    page.until_text("#value", text)
    page.until(IN_PANE)


def test_the_focus_returns_from_the_editor_to_a_queue_that_has_changed(node, client, page):
    client.rpush("jobs", "first")
    opened(page, node, "keys?key=jobs")
    page.click("#value td button")
    client.lpush("jobs", "second")
    page.until_text("#value", "second")
    page.click("[data-role=Remove]")
    page.until("document.querySelector('#editor .bad')")
    page.until("document.activeElement.closest('#editor')")
    page.press("Escape")
    page.until(IN_PANE)


def test_a_search_after_going_back_is_a_new_step(node, client, page):
    opened(page, node, "keys?q=first")
    search(page, "second", "No keys")
    page.js("history.back()")
    page.until("document.querySelector('#pattern').value === 'first'")
    page.press("Enter")
    search(page, "third", "No keys")
    entries = page.call("Page.getNavigationHistory")["entries"]
    assert [entry["url"].partition("q=")[2] for entry in entries[-2:]] == ["first", "third"]


def test_unfinished_typing_does_not_change_the_address_of_another_view(node, page):
    opened(page, node)
    page.click("#pattern")
    page.on("#pattern", "(e.value = 'x', e.dispatchEvent(new Event('input')), location.hash = 'cluster')")
    await_polls(page, 2)
    assert page.js("location.hash") == "#cluster"


@pytest.mark.sample
def test_a_click_on_another_key_discards_an_edit_only_if_confirmed(node, client, page):
    client.mset({"a": "old", "b": "other"})
    opened(page, node, "keys?key=a")
    page.click("[data-role=edit]")
    page.fill("#edited", "draft")
    page.js("window.confirm = () => false")     # the dialog would block the click
    page.click(row("b"))
    assert page.js("[location.hash, edited.value]") == ["#keys?key=a", "draft"]
    page.js("window.confirm = () => true")
    choose(page, "b")
