"""A Kubernetes API server moves from a real etcd to three fastkv nodes, and back."""

import pytest

from tests.api.etcd.client import EtcdClient
from tests.api.etcd.kubernetes import ApiError, Kubernetes, needs_kubernetes
from tests.api.etcd.migration import restored_etcd, save_snapshot, serving
from tests.e2e.backup_helpers import restored_cluster, save, snapshot

pytestmark = [pytest.mark.long, needs_kubernetes, pytest.mark.needs("etcd"), pytest.mark.needs("etcdutl")]

SHOP = "/api/v1/namespaces/shop"
MAPS, SECRETS, EVENTS = f"{SHOP}/configmaps", f"{SHOP}/secrets", f"{SHOP}/events"
DEPLOYMENTS = "/apis/apps/v1/namespaces/shop/deployments"
COLLECTIONS = (MAPS, SECRETS, EVENTS, DEPLOYMENTS, "/api/v1/namespaces")


def named(name, **fields):
    return {"metadata": {"name": name}, **fields}


def fill(api):
    """Create, update and delete objects. Return an outdated copy of one."""
    api.create("/api/v1/namespaces", named("shop"))
    created = [api.create(MAPS, named(f"map-{number}", data={"n": str(number)})) for number in range(20)]
    api.patch(f"{MAPS}/map-0", {"data": {"n": "changed"}})
    api.create(SECRETS, named("large", stringData={"content": "x" * 1_000_000}))
    api.create(EVENTS, named("started", involvedObject={"namespace": "shop", "name": "web"}))
    pod = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    api.create(DEPLOYMENTS, named("web", spec={"selector": {"matchLabels": {"app": "web"}}, "template": pod}))
    api.delete(f"{MAPS}/map-19")
    return created[0]


def event_lease(url):
    """Return the ID and the granted TTL of the lease that expires the Event."""
    with EtcdClient(url) as etcd:
        (event,) = etcd.call("KV/Range", key=b"/registry/events/shop/started").kvs
        return event.lease, etcd.call("Lease/LeaseTimeToLive", ID=event.lease).grantedTTL


@pytest.mark.sample
def test_the_api_server_continues_on_fastkv_and_then_on_etcd_again(real_etcd_url, tmp_path):
    with Kubernetes(tmp_path / "kubernetes") as kubernetes:
        api = kubernetes.api
        kubernetes.start_apiserver([real_etcd_url])
        outdated = fill(api)
        before = {path: api.get(path) for path in COLLECTIONS}
        kubernetes.kill("apiserver")
        lease = event_lease(real_etcd_url)
        assert all(lease)

        cluster, results = restored_cluster(save_snapshot(real_etcd_url, tmp_path / "etcd.db"), tmp_path / "new")
        assert [result["warnings"] for result in results] == [[]] * 3
        with serving(cluster) as urls:
            kubernetes.start_apiserver(urls)
            after = {path: api.get(path) for path in COLLECTIONS}
            for path in COLLECTIONS:
                assert after[path]["items"] == before[path]["items"]     # with their UIDs and resource versions
            assert event_lease(urls[0]) == lease

            with pytest.raises(ApiError) as conflict:
                api.update(f"{MAPS}/map-0", outdated)
            assert conflict.value.status == 409
            with api.watch(MAPS, resourceVersion=after[MAPS]["metadata"]["resourceVersion"]) as events:
                updated = api.update(f"{MAPS}/map-0", {**before[MAPS]["items"][0], "data": {"n": "on fastkv"}})
                assert next(events) == {"type": "MODIFIED", "object": updated}
            assert int(updated["metadata"]["resourceVersion"]) >= results[0]["first_revision"]
            api.delete(f"{SECRETS}/large")
            assert api.get(SECRETS)["items"] == []
            after = {path: api.get(path)["items"] for path in COLLECTIONS}
            kubernetes.kill("apiserver")
            save(tmp_path / "backup", cluster.endpoints)

        status, converted = snapshot("to-etcd", str(tmp_path / "backup"), str(tmp_path / "back.db"))
        assert (status, converted["warnings"]) == (0, [])
        with restored_etcd(tmp_path / "back.db", tmp_path) as url:
            kubernetes.start_apiserver([url])
            assert {path: api.get(path)["items"] for path in COLLECTIONS} == after
            assert event_lease(url) == lease
            again = api.update(f"{MAPS}/map-0", {**updated, "data": {"n": "on etcd again"}})
            assert int(again["metadata"]["resourceVersion"]) > converted["revision"]
