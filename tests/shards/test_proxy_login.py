"""The login of release 0.6 for proxies lasts until the last shard is finalized."""

from contextlib import closing

import pytest

from tests.api.redis.client import OK, Client
from tests.e2e.versions import cluster_versions
from tests.shards.deployment import LOW, cluster_port

pytestmark = pytest.mark.e2e

LOGIN = "auth", "proxy\tdefault", "any"


def test_a_proxy_is_served_until_the_other_shard_is_finalized(deployment):
    a, b = deployment.add("a"), deployment.add("b")
    (finalized,), (pinned,) = a, b
    finalized.start()
    pinned.start(environment={"KV_PROTOCOL_VERSION": "11"})
    for cluster in a, b:
        cluster.wait_until_ready()
    deployment.run("shard", "init", a.endpoints, b.endpoints)
    deployment.wait_until_serving(a, b)
    assert (cluster_versions(a), cluster_versions(b)) == ({12}, {11})

    proxy, other, late = (deployment.enter_context(closing(Client(cluster_port(finalized)))) for _ in range(3))
    assert proxy.replies(LOGIN, "select 1", f"incr {LOW}") == [OK, "ERR", 1]
    assert pinned.stop() == 0
    assert proxy.replies(LOGIN, f"incr {LOW}") == [OK, 2]

    b.start()
    assert proxy.ended()
    late.send(LOGIN, f"incr {LOW}")
    assert "ordinary Redis port" in str(late.answer())
    assert late.ended()
    assert other(f"get {LOW}") == b"2"
    assert "refused the proxy login from 127.0.0.1" in finalized.log_text()
