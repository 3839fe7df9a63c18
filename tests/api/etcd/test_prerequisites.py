"""The etcd port without libnghttp2, protocol version 7 or a leader."""

from types import SimpleNamespace

import pytest

from fastkv.api.etcd import server
from fastkv.errors import ConfigError
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.gateway import fetch
from tests.framework.cluster import eventually


def test_a_missing_library_names_its_package(monkeypatch):
    def load():
        raise OSError("no such file")

    monkeypatch.setattr(server, "nghttp2", SimpleNamespace(load=load))
    with pytest.raises(ConfigError, match=r"install the package libnghttp2-14.*no such file"):
        server.EtcdServer(None, None, None, None, None, grpc_budget=None, http_budget=None, render_metrics=None)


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
