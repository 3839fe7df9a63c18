"""A change of users names the sites that lack it, and outlasts their promotion once the sites have met."""

import json

import grpc
import pytest
import redis

from tests.api.etcd.client import etcd_client
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change
from tests.sites.two_sites import is_superseded, kill, replicate, start, two_sites

pytestmark = pytest.mark.e2e


def access(node):
    return node.request("GET", "/cluster/access")[1]


def accepts_token(node, name):
    status = node.request("GET", "/kv/key", headers={"Authorization": f"Bearer {name}.secret"})[0]
    assert status in (401, 404), status
    return status == 404


def test_removals_are_merged_when_the_sites_meet(tmp_path):
    with two_sites(tmp_path, 1, secure=True) as sites:
        (old,), (new,) = sites.a, sites.b
        for name in "token", "user", "role", "narrowed", "removed-later":
            add_user(sites.cluster, name, read=["key", "other"])
        sites.run(sites.a, "user", "set", "known-to-both")
        kill(sites.b)
        result = sites.attempt(sites.a, "token", "remove", "token", "--json")
        assert (result.exit_code, json.loads(result.stdout)["unreached_sites"]) == (1, ["b"]), result.output
        changes = [{"remove": "user", "name": "user"}, {"remove": "role", "name": "role", "unassign": True}]
        changes += [{"set": "role", "name": "narrowed", "read": ["key"]}, {"set": "user", "name": "from-a"}]
        with binary_client(old) as kv:
            assert kv.admin({"do": "rules", "changes": changes}) == {"unreached_sites": ["b"]}
        kill(sites.a)

        start(sites.b)
        sites.promote("b")
        assert accepts_token(new, "token")
        assert "these sites: a" in sites.refusal(sites.b, "user", "remove", "removed-later")
        change(sites.b, set="user", name="from-b")
        start(sites.a)
        eventually(lambda: not accepts_token(new, "token"), what="the merge at the first contact")
        assert is_superseded(old)
        sites.rejoin("a")
        for node in old, new:
            found = access(node)
            assert found["users"].keys() == {"admin", "token", "role", "narrowed", "known-to-both", "from-a", "from-b"}
            assert ("role" in found["roles"], found["roles"]["narrowed"]["read"]) == (False, ["key"])
            assert [accepts_token(node, name) for name in ("token", "user", "narrowed")] == [False, False, True]
        sites.run(sites.b, "user", "remove", "from-a")


def test_each_api_names_a_site_without_a_majority(tmp_path):
    with two_sites(tmp_path, etcd=True, in_process=True) as sites:
        for name in "one", "two", "three", "four":
            sites.run(sites.b, "user", "set", name)
        replicate(*sites.b)
        kill(sites.b[:1])
        sites.run(sites.a, "user", "remove", "one")
        kill(sites.b[1:2])
        assert "these sites: b" in sites.refusal(sites.b[2:], "user", "remove", "two")
        with redis_client(sites.a[1]) as client, pytest.raises(redis.ResponseError, match="these sites: b"):
            client.acl_deluser("three")
        with etcd_client(sites.a[2]) as etcd, pytest.raises(grpc.RpcError, match="these sites: b"):
            etcd.call("Auth/UserDelete", name="four")
        assert access(sites.a[2])["users"] == {}
