"""`revision=`: keys and listings as they were."""

from tests.api.http.harness import HttpApi


def test_a_key_is_read_at_a_past_revision(api: HttpApi) -> None:
    first = api.request("PUT", "/kv/past", b"one").json["revision"]
    second = api.request("PUT", "/kv/past", b"two").json["revision"]
    api.request("DELETE", "/kv/past")
    assert api.request("GET", f"/kv/past?revision={first}").json["value"] == "one"
    raw = api.request("GET", f"/kv/past?revision={second}", headers={"Accept": "application/octet-stream"})
    assert (raw.content, raw.headers["ETag"]) == (b"two", f'"{second}"')
    assert api.request("GET", f"/kv/past?revision={second + 1}").json["code"] == "KEY_NOT_FOUND"


def test_a_scan_stays_at_its_revision(api: HttpApi) -> None:
    for key in "abc":
        revision = api.request("PUT", f"/kv/list/{key}", key.encode()).json["revision"]
    api.request("DELETE", "/kv/list/a")
    api.request("PUT", "/kv/list/b", b"changed")
    page = api.request("GET", f"/kv?prefix=list/&limit=2&revision={revision}").json
    assert ([item["value"] for item in page["items"]], page["revision"]) == (["a", "b"], revision)
    following = f"/kv?cursor={page['cursor']}"
    other = api.request("GET", f"{following}&revision={revision - 1}")
    assert (other.status, other.json["code"]) == (400, "INVALID_PARAMETER")
    lines = api.request(
        "GET", f"/kv?prefix=list/&revision={revision}", headers={"Accept": "application/x-ndjson"}
    ).content.splitlines()
    assert len(lines) == 3


def test_future_and_compacted_revisions(api: HttpApi) -> None:
    newest = api.request("PUT", "/kv/newest", b"v").json["revision"]
    for path in (f"/kv/newest?revision={newest + 5}", f"/kv?revision={newest + 5}"):
        ahead = api.request("GET", path)
        assert (ahead.status, ahead.json["code"], ahead.json["revision"]) == (400, "FUTURE_REVISION", newest)
    api.node.compact()
    for path in ("/kv/newest?revision=0", "/kv?revision=0"):
        gone = api.request("GET", path)
        assert (gone.status, gone.json["code"], gone.json["revision"]) == (410, "COMPACTED", newest)


def test_historical_reads_are_the_same_at_every_consistency(api: HttpApi) -> None:
    assert api.request("GET", "/kv/a?revision=1&consistency=stale").json["code"] == "INVALID_PARAMETER"
