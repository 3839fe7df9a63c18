"""`GET /tree` on a node that requires authentication."""

from urllib.parse import quote

import pytest

from fastkv.codec import MAX_KEY_BYTES
from tests.framework.clients import login_of, redis_client
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_secure_cluster(tmp_path_factory.mktemp("tree"), 1, tls=False, in_process=True) as (node,):
        add_user([node], "web", read=[{"keys": "web:*", "db": 2}])
        with redis_client(node, db=2) as client:
            client.mset({**{f"web:{number}": "v" for number in range(700)}, "a" * 4000: "v", "secret": "v"})
            client.rpush("web:wait", 1, 2)
            client.set(b"web:\xff/only", "four", ex=1000)
        yield node


def tree(node, query, user=""):
    return node.request("GET", f"/tree?db=2&{query}", headers=login_of(node, user).headers if user else {})[1]


def test_folders_and_keys_are_listed_filtered_and_counted(node):
    folder, queue, only = tree(node, "prefix=web:")["entries"]
    assert folder == {"prefix": "web:", "numbered": True, "count": 500, "more": True}
    assert (queue["key"], queue["type"], queue["length"]) == ("web:wait", "list", 2)
    assert (only["key_base64"], only["length"], only["revision"]) == ("d2ViOv8vb25seQ==", 4, queue["revision"] + 1)
    assert 0 < only["ttl"] <= 1000
    assert tree(node, "type=LIST") == tree(node, "match=*:w?it&consistency=stale") == {"entries": [queue]}
    assert tree(node, "prefix=web:&numbered&count") == {"count": 700}
    assert tree(node, "prefix=web:&numbered&limit=2&start=web:5")["next"] == "web:500"
    assert node.request("GET", "/tree")[1] == tree(node, "prefix=web:&match=s*") == {"entries": []}


def test_a_user_sees_only_readable_keys(node):
    assert tree(node, "match=web:*&start=a&count", "web") == {"count": 702}
    for query in "", "count", "prefix=web", "match=*web:", "prefix=s&consistency=stale":
        assert tree(node, query, "web")["code"] == "PERMISSION_DENIED"


def test_a_search_reads_all_of_the_longest_key(node):
    key = ("select " * MAX_KEY_BYTES)[: MAX_KEY_BYTES - 6] + "needle"
    with redis_client(node, db=3) as client:
        client.mset({key: "v", key[:-1]: "v"})
    for pattern in ("*needle*", "*select%20select%20select%20*[m-o]eedle*"):
        assert [entry["key"] for entry in node.request("GET", f"/tree?db=3&match={pattern}")[1]["entries"]] == [key]


def test_invalid_input_is_named(node):
    assert "not 'graph'" in tree(node, "type=graph")["error"]
    assert "'prefix' has 70000 bytes" in tree(node, "prefix=" + "a" * 70_000)["error"]
    assert "shorter pattern" in tree(node, f"match=*{'a' * 100}b*")["error"]


def test_a_deletion_needs_a_search_and_the_permission_to_write(node):
    def delete(query, user=""):
        return node.request("DELETE", f"/tree?{query}", headers=login_of(node, user).headers if user else {})

    assert delete("db=2&prefix=web:", "web")[0] == 403
    assert delete("db=2&type=string")[0] == 400
    with redis_client(node, db=4) as client:
        client.mset({f"job:{number}:{end}": "v" for number in range(600) for end in "ab"})
        sample = [{"key": "job:0:a"}, {"key": "job:100:a"}]
        assert node.request("GET", "/tree?db=4&match=*:a&count&limit=2")[1] == {"count": 600, "sample": sample}
        deleted, start = 0, "j"
        while start:
            part = delete(f"db=4&match=*:a&start={quote(start)}")[1]
            deleted, start = deleted + part["deleted"], part.get("next")
        assert (deleted, client.dbsize(), client.keys("*:a")) == (600, 600, [])
