"""The page as a whole: what it shows of a cluster, to everybody and by itself, and what it says when things fail."""

import json
import re

import pytest
import redis

import fastkv
from tests.console.actions import console_of
from tests.console.browser import WITHIN_S, Page
from tests.framework.cluster import Cluster, Node, eventually, paused

pytestmark = pytest.mark.e2e


def look(page: Page, node: Node, view: str = "cluster") -> None:
    """Open a node's console, and wait until it shows its cluster."""
    page.go(f"{console_of(node)}#{view}")
    page.until("document.querySelectorAll('#members tr').length === 3")
    page.until_text("#live", "Live")


def members(page: Page) -> dict[str, list[str]]:
    """The members' table: role, term, lag, round trip, applied, reads and writes a second, by id."""
    rows: list[list[str]] = page.js(
        "[...document.querySelectorAll('#members tr')].map(row => [row.querySelector('.id').innerText, "
        "...[...row.querySelectorAll('td')].map(cell => cell.innerText)])"
    )
    return {row[0]: row[1:] for row in rows}


def until_recovered(page: Page) -> None:
    """Wait until no problem is shown, except that this machine's disk is filling."""

    def has_recovered() -> bool:
        problems = page.js("[...document.querySelectorAll('#problems p:first-child')].map(e => e.textContent)")
        assert [text for text in problems if not text.startswith("The disk of ")] == []
        return True

    eventually(has_recovered, within_s=WITHIN_S, what="the problems to end", ignoring=AssertionError)


# -- what it shows -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("through", ["leader", "follower"])
def test_the_members_are_those_of_the_cluster(cluster: Cluster, page: Page, through: str) -> None:
    leader = cluster.leader()
    node = leader if through == "leader" else cluster.followers()[0]
    look(page, node)
    # A round trip is measured once a second, and told twice a second.
    page.until("[...document.querySelectorAll('#members [data-label=\"Round trip\"]')].every(e => e.innerText !== '–')")
    page.until("[...document.querySelectorAll('#members [data-label=Lag]')].every(e => e.innerText === '0')")
    term = leader.status()["nodes"][leader.node_id]["term"]
    for node_id, (role, shown_term, _, round_trip, applied, _, _) in members(page).items():
        leads = node_id == leader.node_id
        assert role.endswith("Leader" if leads else "Follower")
        assert shown_term == str(term)
        assert round_trip == "leader" if leads else re.fullmatch(r"[\d.]+ m?s", round_trip)
        assert int(applied.replace(",", "")) > 0
    assert page.on("#members .here:not([hidden])", "e.parentElement.innerText").startswith(node.node_id)
    assert page.text("#tiles > div:first-child dd") == leader.node_id


def test_redis_clients_and_their_commands_are_shown(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    look(page, node)
    with redis.Redis(port=node.raft_port) as client:

        def shows_writes() -> bool:
            client.delete("no key", "nor this")
            return members(page)[node.node_id][-1] not in ("0", "–")

        eventually(shows_writes, within_s=60, what="the writes of a Redis client")
        page.until_text("#members-note", " 1 Redis")
    page.until_text("#members-note", " 0 Redis")


def test_it_contacts_only_the_node_and_logs_no_errors(cluster: Cluster, page: Page) -> None:
    node = cluster.followers()[0]
    look(page, node)
    asked = [event["request"]["url"] for event in page.events("Network.requestWillBeSent")]
    assert {url for url in asked if not url.startswith(f"http://127.0.0.1:{node.http_port}/")} <= {"about:blank"}
    assert any("/cluster/overview" in url for url in asked)
    assert page.events("Runtime.exceptionThrown") == []
    assert [event["entry"]["text"] for event in page.events("Log.entryAdded")] == []


def test_the_security_policy_forbids_markup_and_foreign_scripts(cluster: Cluster, page: Page) -> None:
    look(page, cluster.leader())
    for attempt in (
        "document.body.innerHTML = '<i>x</i>'",
        "document.createElement('img').setAttribute('onerror', 'x()')",
        "document.createElement('script').textContent = 'x()'",
    ):
        name = page.js(f"(() => {{ try {{ {attempt}; return '' }} catch (error) {{ return error.name }} }})()")
        assert name == "TypeError", attempt
    assert page.js("fetch('http://127.0.0.1:1/').catch(e => e.name)") == "TypeError"


def test_it_refreshes_by_itself(cluster: Cluster, page: Page) -> None:
    look(page, cluster.followers()[0], "overview")
    with fastkv.connect(cluster.endpoints) as kv:

        def working() -> bool:
            for number in range(20):
                kv.put(f"refresh/{number}", "v")
                kv.get(f"refresh/{number}")
            shown = page.js(
                "[...document.querySelectorAll('#throughput .legend b, #latency .legend b')].map(e => parseFloat("
                "e.innerText))"
            )
            reads, writes, failed, *latencies = shown
            return bool(reads and writes and failed == 0 and all(latencies))

        page.until("document.querySelectorAll('#throughput path.line').length > 0")
        for _ in range(1000):
            if working():
                break
        else:
            pytest.fail("the charts do not show the load")
    assert page.on("#throughput .plot", "e.getAttribute('aria-label')").startswith("Throughput, the last five minutes")
    keys = cluster.leader().health()["keys"]
    page.until_text("#tiles > div:nth-child(5) dd", f"{keys:,}")
    # Paused, it asks no more; resumed, it goes on.
    page.click("#pause")
    page.until_text("#live", "Paused")
    before = page.js("performance.getEntriesByType('resource').filter(e => e.name.includes('overview')).length")
    assert page.text("#pause") == "Resume"
    page.click("#pause")
    page.until_text("#live", "Live")
    page.until(f"performance.getEntriesByType('resource').filter(e => e.name.includes('overview')).length > {before}")


def test_a_chart_is_read_by_keyboard(cluster: Cluster, page: Page) -> None:
    look(page, cluster.leader(), "overview")
    page.until("document.querySelectorAll('#throughput path.line').length > 0")
    page.js("document.querySelector('#throughput .plot').focus()")
    page.press("ArrowLeft")
    said = page.on("#throughput .unseen", "e.textContent")
    assert re.match(r"\d\d:\d\d:\d\d: Reads .+, Writes .+, Failed ", said), said
    assert page.on("#throughput svg .marker", "true")
    page.press("Escape")
    assert not page.on("#throughput svg .marker", "true")


# -- what goes wrong ---------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_a_new_leader_and_a_member_that_is_gone(cluster: Cluster, page: Page) -> None:
    old, node = cluster.leader(), cluster.followers()[0]
    look(page, node)
    term = int(members(page)[old.node_id][1])
    old.kill()
    try:
        page.until_text("#problems", f"Unreachable: {old.node_id}")
        new = cluster.leader(among=[other for other in cluster if other is not old])
        page.until_text("#tiles > div:first-child dd", new.node_id)
        page.until_text("#changes li:first-child", f"{new.node_id} became leader in term ")
        told = page.text("#changes li:first-child")
        assert int(re.search(r"in term (\d+)", told)[1]) > term     # type: ignore[index]
        assert "without a known leader" in told
        page.until_text("#changes li:first-child", "elected after a timeout")
        page.until(
            "[...document.querySelectorAll('#timeline .led title')].some(e => e.textContent.startsWith("
            f"'{new.node_id} led in term'))"
        )
        assert page.on("#timeline .no-leader title", "e.textContent").startswith("no known leader for ")
        assert members(page)[old.node_id][0] == "Unreachable"
    finally:
        old.start()
    until_recovered(page)
    page.until("[...document.querySelectorAll('#members .chip')].every(e => e.innerText !== 'Unreachable')")
    cluster.leader()


def test_the_reason_for_a_leadership_transfer_is_shown(cluster: Cluster, page: Page) -> None:
    old, new = cluster.leader(), cluster.followers()[0]
    look(page, cluster.followers()[1])
    status, answer = old.request("POST", "/cluster/leader", json.dumps({"to": new.node_id}).encode())
    assert status == 200, answer
    page.until_text("#changes li:first-child", f"{new.node_id} became leader in term ")
    page.until_text("#changes li:first-child", "; transferred on request")
    assert b'fastkv_server_leaderships_total{reason="request"} 1.0' in new.request("GET", "/metrics")[1]


@pytest.mark.long
def test_a_missing_leader_is_reported_and_local_data_is_shown(cluster: Cluster, page: Page) -> None:
    node = cluster.leader()
    node.put("before", "kept")
    look(page, node, "keys")
    with paused(*cluster.followers()):
        page.until_text("#problems", "There is no leader")
        assert page.js("document.title").startswith("(no leader)")
        page.fill("#pattern", "before")
        page.press("Enter")
        page.until_text("#listing-note", "1 key, possibly stale: no leader")
        page.press("ArrowDown")
        page.until_text("#value", "kept")
        assert "stale read: no leader" in page.text("#value")
    until_recovered(page)
    cluster.leader()


@pytest.mark.long
def test_a_node_that_is_lost_is_found_again(cluster: Cluster, page: Page) -> None:
    node = cluster.followers()[0]
    node.put("found/before", "v")
    look(page, node, "keys")
    page.fill("#pattern", "found/")
    page.press("Enter")
    page.until_text("#listing-note", "1 key")
    node.kill()
    try:
        page.until_text("#failure", f"{node.node_id} is not responding")
        cluster.leader().put("found/meanwhile", "v")
        page.until_text("#live", "Disconnected for")
        assert page.on("#failure", "e.role") == "alert"
        assert len(members(page)) == 3, "what was known stays"
    finally:
        node.start()
    page.until_text("#live", "Live")
    until_recovered(page)
    page.until_text("#list", "found/meanwhile")
    cluster.leader().put("found/after", "v")
    page.until_text("#list", "found/after")
    cluster.leader()


@pytest.mark.long
def test_the_page_works_with_a_trailing_slash(page: Page, node: Node) -> None:
    assert node.request("PUT", "/kv/slash?db=1", b"v")[0] == 201
    page.go(f"{console_of(node)}/#keys?db=1")
    page.until_text("#live", "Live")
    page.until_text("#list", "slash")
    assert set(page.js("performance.getEntriesByType('resource').map((each) => each.responseStatus)")) <= {0, 200}
    assert node.request("DELETE", "/kv/slash?db=1")[0] == 200
