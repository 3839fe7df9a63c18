"""The key browser with several databases, long keys and large values."""

from urllib.parse import quote

import pytest

from tests.console.actions import FITS, choose, console_of, listed, opened, path_of, search, store, stored
from tests.console.browser import Page
from tests.framework.cluster import Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def select(page: Page, db: int) -> None:
    page.on("#database", f"(e.value = {db}, e.dispatchEvent(new Event('change')))")


@pytest.mark.sample
def test_the_selected_database_is_listed_watched_and_edited(cluster: Cluster, page: Page) -> None:
    node = cluster.followers()[0]
    store(node, b"db/same", b"in zero")
    assert node.request("PUT", "/kv/db/same?db=3", b"in three")[0] in (200, 201)
    opened(page, node)
    search(page, "db/", "1 key")
    choose(page, "db/same")
    page.until_text("#value", "in zero")
    page.until("document.querySelector('#database').options[3].text === '3 (1 key)'")

    select(page, 3)
    assert "in zero" not in page.text("#value")
    assert page.js("location.hash") == "#keys?q=db/&db=3"
    choose(page, "db/same")
    page.until_text("#value", "in three")
    store(node, b"db/zero", b"v")
    node.request("PUT", "/kv/db/three?db=3", b"v")
    page.until_text("#list", "db/three")
    assert page.texts("#list .name") == ["db/same", "db/three"]

    page.click("[data-role=edit]")
    page.fill("#edited", "edited")
    page.click("#value [type=submit]")
    page.until_text("#value pre", "edited")
    assert node.get("db/same", "?db=3")[1]["value"] == "edited"
    page.click("[data-role=edit]")
    page.on("#edited", "e.value = ''")
    page.click("#value [type=submit]")
    page.until_text("#value", "The value is empty.")

    page.go("about:blank")
    opened(page, node, "keys?db=3")
    listed(page, "", "2 keys")
    assert page.on("#database", "e.value") == "3"
    choose(page, "db/same")
    page.until("document.querySelector('[data-role=delete]')")
    page.click("[data-role=delete]")
    assert page.text("#confirm-text") == "Delete db/same from database 3?"
    page.click("#confirm-yes")
    page.until_text("#value", "Deleted.")
    assert node.get("db/same", "?db=3")[0] == 404
    assert stored(node, b"db/same") == b"in zero"


def test_a_database_that_does_not_exist_is_reported(cluster: Cluster, page: Page) -> None:
    page.go(console_of(cluster.leader()) + "#keys?db=16")
    page.until_text("#listing-note", "limits.databases")
    assert page.on("#database", "e.value") == "16"


def test_long_keys_fit_the_page_and_can_be_paged_through(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    prefix = "ä" * 2046
    for number in range(101):
        assert node.request("PUT", f"/kv/{quote(prefix)}{number:04}?db=4", b"value")[0] in (200, 201)
    page.go(console_of(node) + "#keys?db=4")
    page.until_text("#live", "Live")
    page.fill("#pattern", prefix)
    page.press("Enter")
    listed(page, prefix, "101 keys")
    page.click("#list .rest")
    page.until_text("#list li:last-child", "0100")
    page.click("#list li:last-child")
    page.until_text("#value h3", "0100")
    for width in (1280, 320):
        page.resize(width, 700)
        assert page.js(FITS)
        assert page.on("#value h3", "e.offsetHeight") < 100
        edge = "getBoundingClientRect().right"
        assert page.on("#list .name", f"e.lastChild.{edge} <= e.{edge} + 1")
    page.click("[data-role=delete]")
    assert page.on("#confirm", "e.scrollHeight <= e.clientHeight")


def test_a_value_of_4_mib_is_shown_in_part_and_saved_whole(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    value = (b'"' * 1023 + b"\n") * 4096        # twice as large in JSON
    revision = store(node, b"huge/value", value)
    opened(page, node)
    search(page, "huge/", "1 key")
    choose(page, "huge/value")
    page.until_text("#value", "Showing the first 64")
    assert page.js(FITS)
    store(node, b"unrelated", b"v")
    reads = "performance.getEntriesByType('resource').filter(e => e.name.includes('huge%2Fvalue'))"
    page.until(f"{reads}.length > 1")
    assert page.js(f"{reads}.filter(e => e.decodedBodySize).length") == 1, "an unchanged value is not read again"
    page.click("[data-role=edit]")
    page.click("#value [type=submit]")
    eventually(lambda: node.get("huge/value")[1]["revision"] > revision, within_s=60, what="the write")
    assert stored(node, b"huge/value") == value
    node.request("DELETE", path_of(b"huge/value"))
