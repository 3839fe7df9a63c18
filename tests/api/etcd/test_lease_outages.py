"""Services that register with leases are still registered after an outage. Native leases expire as documented."""

import time

import pytest

from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.framework.cluster import eventually

pytestmark = pytest.mark.e2e

TTL_S = 8


@pytest.mark.parametrize("down", [2, pytest.param(3, marks=pytest.mark.long)])
def test_an_outage_longer_than_the_ttl_unregisters_no_service(down):
    with TemporaryCluster(3, etcd=True) as cluster:
        with EtcdClient(cluster.leader().etcd_url) as etcd, cluster.connect() as kv:
            leases = [etcd.call("Lease/LeaseGrant", TTL=TTL_S).ID for _ in range(10)]
            for lease in leases:
                etcd.call("KV/Put", key=b"service/%d" % lease, lease=lease)
            kv.put("native", "", lease=kv.grant(TTL_S))
        for node in cluster.nodes[:down]:
            cluster.kill(node)
        time.sleep(TTL_S + 1)
        for node in cluster.nodes[:down]:
            cluster.restart(node)
        with EtcdClient(cluster.leader().etcd_url) as etcd:

            def registered():
                return etcd.call("KV/Range", key=b"service/", range_end=b"service0").count

            assert [etcd.keep_alive(lease) for lease in leases] == [TTL_S] * 10
            assert registered() == 10
            eventually(lambda: not etcd.call("KV/Range", key=b"native").count, within_s=TIMEOUT_S, what="its expiry")
            if down == 3:
                eventually(lambda: not registered(), within_s=TIMEOUT_S, what="the expiry of abandoned leases")
