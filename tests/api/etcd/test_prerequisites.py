"""The etcd port without libnghttp2, protocol version 7 or a leader."""

from types import SimpleNamespace

import pytest

from fastkv.api.etcd import errors, server
from fastkv.errors import ConfigError
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient, error_of
from tests.api.etcd.gateway import fetch
from tests.framework.cluster import eventually


def test_a_missing_library_names_its_package(monkeypatch):
    def load():
        raise OSError("no such file")

    monkeypatch.setattr(server, "nghttp2", SimpleNamespace(load=load))
    with pytest.raises(ConfigError, match=r"install the package libnghttp2-14.*no such file"):
        server.EtcdServer(None, None, None, None, None, grpc_budget=None, http_budget=None, render_metrics=None)


@pytest.mark.e2e
def test_a_cluster_at_an_earlier_protocol_version_is_not_capable():
    with (
        TemporaryCluster(etcd=True, settings={"cluster": {"protocol_version": 6}}) as cluster,
        EtcdClient(cluster.nodes[0].etcd_url) as client, cluster.connect() as kv,
    ):  # fmt: skip
        assert error_of(client, "KV/Put", key=b"k") == errors.NOT_CAPABLE
        assert kv.put("native", "1") == 1
        txn = {"success": [{"request_put": {"key": b"k"}}]}
        for method, fields in ("KV/Txn", txn), ("KV/Compact", {"revision": 1}), ("Lease/LeaseGrant", {"ID": 7}):
            assert error_of(client, method, **fields) == errors.NOT_CAPABLE, method


@pytest.mark.e2e
def test_a_call_that_requires_a_leader_fails_without_one():
    with TemporaryCluster(2, etcd=True) as cluster:
        def status(**headers):
            return fetch(cluster.nodes[0].etcd_url, "/v3/maintenance/status", {}, headers)

        required = {"Grpc-Metadata-Hasleader": "true"}
        eventually(lambda: status(**required)[0] == 200, within_s=TIMEOUT_S, what="a leader")
        cluster.kill(cluster.nodes[1])
        eventually(lambda: status(**required)[0] == 503, within_s=TIMEOUT_S, what="its loss")
        assert status()[0] == 200
