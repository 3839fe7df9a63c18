"""`revision=`: keys and listings as they were."""

from __future__ import annotations

from tests.api.http.node_harness import NodeApi


def test_a_key_is_read_at_a_past_revision(node: NodeApi) -> None:
    first = node.request("PUT", "/kv/past", b"one").json["revision"]
    second = node.request("PUT", "/kv/past", b"two").json["revision"]
    node.request("DELETE", "/kv/past")
    assert node.request("GET", f"/kv/past?revision={first}").json["value"] == "one"
    raw = node.request("GET", f"/kv/past?revision={second}", headers={"Accept": "application/octet-stream"})
    assert (raw.content, raw.headers["ETag"]) == (b"two", f'"{second}"')
    assert node.request("GET", f"/kv/past?revision={second + 1}").json["code"] == "KEY_NOT_FOUND"


def test_a_scan_stays_at_its_revision(node: NodeApi) -> None:
    for key in "abc":
        revision = node.request("PUT", f"/kv/list/{key}", key.encode()).json["revision"]
    node.request("DELETE", "/kv/list/a")
    node.request("PUT", "/kv/list/b", b"changed")
    page = node.request("GET", f"/kv?prefix=list/&limit=2&revision={revision}").json
    assert ([item["value"] for item in page["items"]], page["revision"]) == (["a", "b"], revision)
    following = f"/kv?cursor={page['cursor']}"
    other = node.request("GET", f"{following}&revision={revision - 1}")
    assert (other.status, other.json["code"]) == (400, "INVALID_PARAMETER")
    lines = node.request(
        "GET", f"/kv?prefix=list/&revision={revision}", headers={"Accept": "application/x-ndjson"}
    ).content.splitlines()
    assert len(lines) == 3


def test_future_and_compacted_revisions(node: NodeApi) -> None:
    newest = node.request("PUT", "/kv/newest", b"v").json["revision"]
    for path in (f"/kv/newest?revision={newest + 5}", f"/kv?revision={newest + 5}"):
        ahead = node.request("GET", path)
        assert (ahead.status, ahead.json["code"], ahead.json["revision"]) == (400, "FUTURE_REVISION", newest)
    node.call(lambda: node.bench.machine.table.history.trim(0, 0))
    for path in ("/kv/newest?revision=0", "/kv?revision=0"):
        gone = node.request("GET", path)
        assert (gone.status, gone.json["code"], gone.json["revision"]) == (410, "COMPACTED", newest)


def test_historical_reads_are_the_same_at_every_consistency(node: NodeApi) -> None:
    assert node.request("GET", "/kv/a?revision=1&consistency=stale").json["code"] == "INVALID_PARAMETER"
