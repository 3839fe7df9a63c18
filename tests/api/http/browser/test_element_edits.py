"""`POST /elements/{key}` and `GET /groups/{key}`."""

import pytest

from tests.e2e.redis_collections import raw_redis

TYPES = {
    "list": ("RPUSH k a b a", "LRANGE k 0 -1"), "hash": ("HSET k a 1", "HGETALL k"), "set": ("SADD k a", "SMEMBERS k"),
    "zset": ("ZADD k 0.1 a inf b", "ZRANGE k 0 -1"), "stream": ("XADD k 1-1 f v", "XRANGE k - +"),
}  # fmt: skip


@pytest.mark.parametrize(
    ("kind", "edit", "status", "after"),
    [
        ("list", {"remove": {"position": 2, "value": "a"}}, 200, "a b"),
        ("list", {"remove": {"position": 1, "value": "b"}, "add": {"value_base64": "Yw=="}}, 200, "a c a"),
        ("list", {"remove": {"position": 1, "value": "a"}, "add": {"value": "c"}}, 412, "a b a"),
        ("list", {"add": {"value": "c"}}, 200, "a b a c"),
        ("list", {"add": {"member": "c"}}, 400, "a b a"),
        ("list", {"type": "set", "add": {"member": "c"}}, 409, "a b a"),
        ("hash", {"remove": {"field": "a", "value": "1"}, "add": {"field": "b", "value": "2"}}, 200, "b 2"),
        ("hash", {"add": {"field": "a", "value": "2"}}, 412, "a 1"),
        ("set", {"remove": {"member": "a"}, "add": {"member": "b"}}, 200, "b"),
        ("zset", {"remove": {"member": "b", "score": "inf"}, "add": {"member": "b", "score": -1}}, 200, "b a"),
        ("zset", {"remove": {"member": "a", "score": 0.1}, "add": {"member": "c", "score": "x"}}, 400, "a b"),
        ("stream", {"remove": {"id": "1-1"}}, 200, ""),
    ],
)
def test_an_edit_applies_whole_or_not_at_all(api, kind, edit, status, after):
    with raw_redis(api.node) as call:
        for command in ("DEL k", TYPES[kind][0], "EXPIRE k 1000"):
            call(*command.split())
        assert api.node.request("POST", "/elements/k", {"type": kind, **edit})[0] == status
        assert call(*TYPES[kind][1].split()) == after.encode().split()
        assert call("TTL", "k") > 0


@pytest.mark.parametrize(
    ("kind", "element"),
    [
        ("list", {"value": "a"}), ("hash", {"field": "a", "value": "1"}), ("set", {"member": "a"}),
        ("zset", {"member": "a", "score": 1}), ("stream", {"field": "a", "value": "1"}),
    ],
)  # fmt: skip
def test_a_collection_is_created_only_on_request_and_only_if_it_is_missing(api, kind, element):
    with raw_redis(api.node) as call:
        call("DEL", "k")
        edits = ({"type": kind, "add": element, "create": create} for create in (False, True, True))
        assert [api.node.request("POST", "/elements/k", edit)[0] for edit in edits] == [404, 200, 412]
        assert api.node.request("GET", "/elements/k")[1]["length"] == 1


def test_groups_need_a_stream(api):
    api.node.put("text", "v")
    assert [api.node.request("GET", f"/groups/{key}")[0] for key in ("missing", "text")] == [404, 409]
