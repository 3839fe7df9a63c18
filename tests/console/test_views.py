"""Every view with realistic data: on a phone and a desktop, in both themes, and with the keyboard."""

from contextlib import closing

import pytest

from tests.console.actions import choose, listed, opened, row, rows, search
from tests.console.shop import VIEWS, running_shop, visit
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e

CONTRASTS = """
(() => {
  const channel = (v) => (v /= 255) <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4;
  const light = ([r, g, b]) => 0.2126 * channel(r) + 0.7152 * channel(g) + 0.0722 * channel(b);
  const parse = (text) => text.match(/[\\d.]+/g).map(Number);
  const ground = (e) => {
    for (; e; e = e.parentElement) {
      const colour = parse(getComputedStyle(e).backgroundColor);
      if (colour.length === 3 || colour[3] > 0) return colour;
    }
  };
  const hasText = (e) => [...e.childNodes].some((n) => n.nodeType === 3 && n.textContent.trim());
  const seen = [...document.querySelectorAll('body *')].filter(
    (e) => e.checkVisibility() && !e.closest('svg, .unseen') && hasText(e));
  return seen.map((e) => {
    const [a, b] = [light(parse(getComputedStyle(e).color)), light(ground(e))].sort((x, y) => y - x);
    return [(a + 0.05) / (b + 0.05), `${e.tagName}.${e.className}: ${e.textContent.slice(0, 20)}`];
  }).filter(([ratio]) => ratio < 4.5);
})()
"""
CONTROLS = "a, button, input, select, [tabindex='0']"


def visible(page, selector, condition):
    """Describe the visible elements for which a condition on `e` and its `box` holds."""
    return page.js(
        f"[...document.querySelectorAll({selector!r})].filter(e => e.checkVisibility())"
        f".filter(e => (box => {condition})(e.getBoundingClientRect())).map(e => e.outerHTML.slice(0, 80))"
    )


@pytest.fixture(scope="module")
def shop(browser, tmp_path_factory):
    with running_shop(tmp_path_factory.mktemp("shop")) as started:
        yield started


@pytest.mark.long
@pytest.mark.sample("overview", "stream", "slowlog", "cluster")
@pytest.mark.parametrize("name", VIEWS)
def test_a_view_fits_is_legible_and_can_be_operated_by_keyboard(shop, page, name, tmp_path):
    visit(page, *shop, name)
    page.js("addEventListener('focusin', ({target: e}) => { e.outlined = getComputedStyle(e).outlineWidth })")
    for width in 1440, 390, 320:
        page.resize(width, 844, phone=width < 1000)
        page.until(f"innerWidth === {width} && document.documentElement.scrollWidth === {width}")
        assert visible(page, f"td, {CONTROLS}", f"box.left < 0 || box.right > {width}") == []
        assert visible(page, ".elements, .choice", "e.scrollWidth > e.clientWidth") == []
        assert visible(page, "button", "box.height < 24 || box.width < 24") == []
        for theme, ground in ("light", "rgb(244, 245, 248)"), ("dark", "rgb(15, 18, 25)"):
            page.prefer(prefers_color_scheme=theme, prefers_reduced_motion="reduce")
            assert page.on("body", "getComputedStyle(e).backgroundColor") == ground
            assert page.on("#live .dot", "getComputedStyle(e).animationName") == "none"
            assert page.js(CONTRASTS) == []
            if width > 320:
                page.screenshot(tmp_path / f"{name}-{width}-{theme}.png")
    for width in 390, 1440:
        page.resize(width, 844)
        for _ in range(3 * len(visible(page, CONTROLS, "true"))):
            if visible(page, CONTROLS, "e.outlined !== '2px'"):
                page.press("Tab")
        assert visible(page, CONTROLS, "e.outlined !== '2px'") == []

    nodes = [node for node in page.call("Accessibility.getFullAXTree")["nodes"] if not node.get("ignored")]
    assert {"banner", "navigation", "main", "region", "heading"} <= {node["role"]["value"] for node in nodes}
    unnamed = {node["role"]["value"] for node in nodes if not node.get("name", {}).get("value")}
    assert not unnamed & {"button", "link", "searchbox", "textbox", "combobox", "treeitem", "meter", "region"}
    assert page.events("Runtime.exceptionThrown") == []


def test_jobs_do_not_hide_their_queue(shop, page):
    opened(page, shop[0], "overview")
    page.press("/")
    listed(page, "", "1,707 keys")
    assert rows(page) == [
        "bull: 352 keys", "celery- 150 keys", "config/ 2 keys", "session: 1,200 keys", "celery list · 150",
        "leaderboard zset · 1,200", "lock:nightly-report string · 8 B",
    ]  # fmt: skip
    for key in "ArrowDown", "ArrowRight", "ArrowRight", "ArrowDown", "Enter":
        page.press(key)
        shown = rows(page)
    assert shown[1:5] == ["  invoices: 46 keys", "  mail: 306 keys", "    0…9 300 keys", "    active list · 4"]
    assert shown[9] == "    wait list · 296"
    page.press("ArrowDown"), page.press("ArrowDown")
    page.until_text("#value h3", "bull:mail:active")
    page.press("ArrowLeft"), page.press("ArrowLeft")
    assert rows(page)[2:4] == ["  mail: 306 keys", "celery- 150 keys"]


@pytest.mark.long
def test_a_search_has_an_address_and_the_back_button_undoes_each_step(shop, page, browser):
    opened(page, shop[0], "cluster")
    page.click("#to-keys")
    search(page, "*:mail:*t*", "4 keys")
    page.on("#type", "(e.value = 'list', e.dispatchEvent(new Event('change')))")
    found = ["bull: 2 keys", "  mail: 2 keys", "    active list · 4", "    wait list · 296"]
    assert rows(page) == found
    choose(page, "bull:mail:wait")
    with closing(browser.open()) as other:
        other.go(page.js("location.href"))
        other.until_text("#value", "296 elements")
        assert rows(other) == found
    for selector, text in ("#value", "Select a key"), ("#listing-note", "4 keys"), ("#listing-note", "1,707 keys"):
        page.js("history.back()")
        page.until_text(selector, text)
    assert page.on("#pattern", "e.value") == page.on("#type", "e.value") == ""
    page.js("history.back()")
    eventually(lambda: page.texts("h2") == ["Members", "Leaders"])


@pytest.mark.long
def test_a_million_keys_are_browsed_without_transferring_them(page, tmp_path):
    with running_cluster(tmp_path, 1) as (node,), redis_client(node) as client:
        for first in range(0, 1_000_000, 5000):
            client.mset({f"bull:mail:{number}": "job" for number in range(first, first + 5000)})
        client.rpush("bull:mail:wait", 1)
        opened(page, node)
        page.until_text(row("bull:mail:0…9"), "1,000,000 keys")
        assert rows(page)[3:] == ["    wait list · 1"]
        search(page, "*99999?", "")
        eventually(lambda: "    wait list · 1" not in rows(page), what="the search")
        unread = "#list .rest, #list [aria-expanded=false]"
        while rows(page) and page.texts(unread):    # one click searches for a limited time
            page.click(unread)
        listed(page, "*99999?", "10 keys")
        choose(page, "bull:mail:999999")
        responses = "performance.getEntriesByType('resource').filter(e => e.name.includes('/tree?'))"
        assert sum(page.js(f"{responses}.map(e => e.decodedBodySize)")) < 20_000
