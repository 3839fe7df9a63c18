"""Idempotency keys on three nodes: a flood of other keys, the limit, a restart, and the passing of an hour."""

from pathlib import Path

import pytest

from fastkv._core.codes import Opcode
from fastkv.service.access.principal import UNRESTRICTED
from tests.api.etcd.client import etcd_client
from tests.api.http.harness import Answer, HttpApi
from tests.framework.apis import HAS_ETCD
from tests.framework.cluster import running_cluster
from tests.framework.in_process import InProcessNode

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not HAS_ETCD, reason="the etcd API needs libnghttp2")]


def incr(node: InProcessNode, key: str) -> Answer:
    return HttpApi(node).request("POST", "/kv/n?incr=1", headers={"Idempotency-Key": key})


def flood(node: InProcessNode, numbers: range) -> None:
    """Submit a write with its own key for each number."""
    write, replies = node.runtime.service.encoded.write, []

    def submit() -> None:
        for number in numbers:
            write(UNRESTRICTED, Opcode.DELETE, b"-", b"", lambda *reply: replies.append(reply), once=(2**63, number))

    node.call(submit)
    node.until(lambda: len(replies) == len(numbers))


def test_a_key_is_kept_for_an_hour_however_many_follow(tmp_path: Path) -> None:
    settings = {"limits": {"request_memory_bytes": 64 << 20}}
    with running_cluster(tmp_path, in_process=True, etcd=True, settings=settings) as cluster:
        follower, other = cluster.followers()
        assert incr(follower, "first").json["value"] == "1"
        for start in range(0, 110_000, 5000):
            flood(cluster.leader(), range(start, start + 5000))
        other.stop()
        other.start()
        cluster.wait_until_equal()
        cluster.transfer_leadership(other)

        other.pass_time(3500)
        assert incr(follower, "first").json["value"] == "1"
        refused = incr(follower, "second")
        assert (refused.status, refused.json["code"]) == (429, "OVERLOADED")
        assert "too many idempotency keys" in refused.json["error"]
        with etcd_client(follower) as etcd:
            assert etcd.call("Lease/LeaseGrant", TTL=3600).ID

        other.pass_time(200)
        assert incr(other, "second").json["value"] == "2"
        cluster.wait_until_equal()
