"""kube-apiserver and kube-controller-manager on three nodes, over mutual TLS. All tests share one control plane."""

import re
import ssl
import time
from typing import NamedTuple

import pytest

from fastkv.chaos.local.ports import HOST
from fastkv.net.ca import CA_CERT, CertificateAuthority
from tests.api.etcd.kubernetes import ApiError, EtcdTls, Kubernetes, needs_kubernetes
from tests.framework.cluster import Cluster, eventually

pytestmark = [needs_kubernetes, pytest.mark.xdist_group("kubernetes")]

WAIT_S = 120
POLL_S = 0.2
COMPACTION_INTERVAL_S = 15
"""A revision stays readable for at least this long, and at most twice as long."""
RANGE_BYTES = 6 << 20
CORE = "/api/v1/namespaces/default"
MAPS, SECRETS, EVENTS, PODS = (f"{CORE}/{name}" for name in ("configmaps", "secrets", "events", "pods"))
UNCACHED = f"{CORE}/serviceaccounts"
"""The API server has no watch cache for these, so every list and watch reaches the store."""
APPS = "/apis/apps/v1/namespaces/default"
LEADER_LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
CONTROLLERS = "--controllers=deployment,replicaset,garbagecollector"

cached_and_uncached = pytest.mark.parametrize("collection", [MAPS, UNCACHED], ids=["cached", "uncached"])


class Store:
    """Three nodes that require client certificates."""

    def __init__(self, directory):
        authority = CertificateAuthority.create(directory, "store", 2)
        own = authority.node(f"test-{directory.name}", "*", [HOST], 2)
        client = authority.client("kube-apiserver-etcd-client", 2)
        self.tls = EtcdTls(directory / CA_CERT, client, client.with_suffix(".key"))
        files = {"ca": str(self.tls.ca), "cert": str(own), "key": str(own.with_suffix(".key"))}
        settings = {"tls": {**files, "verify_clients": True}, "limits": {"etcd_range_bytes": RANGE_BYTES}}
        self.cluster = Cluster(directory, settings=settings, etcd=True)
        for node in self.cluster:
            node.tls = ssl.create_default_context(cafile=self.tls.ca)
            node.tls.load_cert_chain(self.tls.certificate, self.tls.key)
        self.urls = [node.etcd_url for node in self.cluster]

    def start(self):
        """Start the nodes that are not running, and wait until all know the leader."""
        for node in self.cluster:
            if not node.running:
                node.start()
        self.cluster.leader()


class FirstPage(NamedTuple):
    """Of a list that began as soon as the API server was ready."""

    revision: str
    token: str


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    nodes = Store(tmp_path_factory.mktemp("store"))
    with nodes.cluster:
        nodes.start()
        yield nodes


@pytest.fixture(scope="module")
def kubernetes(store, tmp_path_factory):
    with Kubernetes(tmp_path_factory.mktemp("kubernetes")) as running:
        running.start_apiserver(
            store.urls, f"--etcd-compaction-interval={COMPACTION_INTERVAL_S}s", "--event-ttl=2s",
            "--watch-cache-sizes=serviceaccounts#0", tls=store.tls,
        )  # fmt: skip
        running.start_controller_manager(CONTROLLERS)
        yield running


@pytest.fixture(scope="module")
def api(kubernetes):
    return kubernetes.api


@pytest.fixture(scope="module", autouse=True)
def first_page(api):
    """Begin a list before all tests, so that they shorten the wait for its compaction."""
    for name in ("old-1", "old-2"):
        api.create(UNCACHED, named(name))
    metadata = api.get(UNCACHED, limit=1)["metadata"]
    for name in ("old-1", "old-2"):
        api.delete(f"{UNCACHED}/{name}")
    return FirstPage(metadata["resourceVersion"], metadata["continue"])


def named(name, **fields):
    return {"metadata": {"name": name}, **fields}


def labelled(**labels):
    return {"metadata": {"labels": labels}}


def version(item):
    return int(item["metadata"]["resourceVersion"])


def status_of(request, *arguments, **query):
    """Make a request, and return 200 or the status of its error."""
    try:
        request(*arguments, **query)
    except ApiError as error:
        return error.status
    return 200


def wait_for(probe, what):
    """Poll at a low rate, because each request costs a TLS handshake."""
    return eventually(lambda: probe() or time.sleep(POLL_S), within_s=WAIT_S, what=what)


def metric(api, name, *labels):
    """Return the API server's samples that have all these labels, by their label text.

    The API server dials a node for each scrape, so this can take 20 seconds while one is down.
    """
    samples = re.findall(rf"^{name}\{{(.*)\}} (\S+)$", api.get("/metrics"), re.MULTILINE)
    return {text: float(value) for text, value in samples if all(label in text for label in labels)}


def test_objects_and_conflicts(api):
    path = f"{MAPS}/settings"
    created = api.create(MAPS, named("settings", data={"colour": "red"}))
    assert api.get(path) == created
    assert status_of(api.create, MAPS, named("settings")) == 409

    updated = api.update(path, {**created, "data": {"colour": "green"}})
    assert version(updated) > version(created)
    assert status_of(api.update, path, {**created, "data": {"colour": "blue"}}) == 409
    outdated = {"preconditions": {"resourceVersion": str(version(created))}}
    assert status_of(api.request, "DELETE", path, outdated) == 409
    assert api.get(path) == updated

    api.delete(path)
    assert status_of(api.get, path) == 404


@cached_and_uncached
def test_the_pages_of_a_list_show_one_revision(api, collection):
    before = [api.create(collection, named(f"page-{number}")) for number in range(7)]
    page = first = api.get(collection, limit=2)
    api.delete(f"{collection}/page-5")
    api.patch(f"{collection}/page-6", labelled(changed="yes"))
    api.create(collection, named("page-7"))

    items = list(first["items"])
    while token := page["metadata"].get("continue"):
        page = api.get(collection, limit=2, **{"continue": token})
        assert version(page) == version(first)
        items += page["items"]
    assert first["metadata"]["remainingItemCount"] == len(items) - 2
    paged = [item["metadata"] for item in items if item["metadata"]["name"].startswith("page-")]
    assert paged == [item["metadata"] for item in before]
    assert api.get(collection, resourceVersion=version(first), resourceVersionMatch="Exact")["items"] == items


def test_consistent_lists_come_from_the_cache(api):
    """The API server does this only if it trusts the store's answers to progress requests."""

    def served_from_cache():
        labels = 'resource="configmaps"', 'fallback="false"', 'success="true"'
        return sum(metric(api, "apiserver_watch_cache_consistent_read_total", *labels).values())

    before = served_from_cache()
    for number in range(5):
        created = api.create(MAPS, named(f"consistent-{number}"))
        unrelated = api.create(SECRETS, named(f"consistent-{number}"))      # only progress tells the cache of this
        listed = api.get(MAPS)
        assert created["metadata"] in [item["metadata"] for item in listed["items"]]
        assert version(listed) >= version(unrelated)
    assert served_from_cache() > before


@cached_and_uncached
def test_a_watch_replays_and_follows_changes(api, collection):
    start = version(api.get(collection))
    created = api.create(collection, named("watched"))
    with api.watch(collection, resourceVersion=start) as events:
        changed = api.patch(f"{collection}/watched", labelled(changed="yes"))
        api.delete(f"{collection}/watched")
        assert next(events) == {"type": "ADDED", "object": created}
        assert next(events) == {"type": "MODIFIED", "object": changed}
        deleted = next(events)
    assert (deleted["type"], deleted["object"]["metadata"]["labels"]) == ("DELETED", {"changed": "yes"})
    assert version(deleted["object"]) > version(changed)


def test_bookmarks_advance_an_idle_watch(api):
    start = version(api.get(MAPS))
    unrelated = version(api.create(SECRETS, named("bookmark")))

    def has_bookmark():
        """The API server sends one about two seconds before a watch times out."""
        with api.watch(MAPS, resourceVersion=start, allowWatchBookmarks="true", timeoutSeconds=4) as events:
            return any(event["type"] == "BOOKMARK" and version(event["object"]) >= unrelated for event in events)

    wait_for(has_bookmark, "a bookmark")


def test_events_expire(api):
    with api.watch(EVENTS, resourceVersion=version(api.get(EVENTS)), fieldSelector="metadata.name=brief") as events:
        api.create(EVENTS, named("brief", involvedObject={"namespace": "default", "name": "web"}))
        assert [next(events)["type"] for _ in range(2)] == ["ADDED", "DELETED"]
    assert status_of(api.get, f"{EVENTS}/brief") == 404


def test_custom_resources(api):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }  # fmt: skip
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", named("widgets.example.com", spec=definition))
    widgets = "/apis/example.com/v1/widgets"
    wait_for(lambda: status_of(api.get, widgets, resourceVersion=0) == 200, "the new resource")
    created = api.create(widgets, named("first", apiVersion="example.com/v1", kind="Widget", spec={"size": 1}))
    with api.watch(widgets, resourceVersion=version(created)) as events:
        changed = api.patch(f"{widgets}/first", {"spec": {"size": 2}})
        assert next(events) == {"type": "MODIFIED", "object": changed}
    assert api.get(widgets)["items"] == [changed]


def test_a_secret_of_the_maximum_size(api):
    created = api.create(SECRETS, named("large", stringData={"content": "a" * (1 << 20)}))
    with api.watch(SECRETS, resourceVersion=version(created)) as events:
        changed = api.patch(f"{SECRETS}/large", {"stringData": {"content": "b" * (1 << 20)}})
        assert next(events) == {"type": "MODIFIED", "object": changed}      # from the store, with both values
    assert changed["data"] != created["data"]
    assert api.get(f"{SECRETS}/large") == changed


@pytest.mark.long
def test_a_list_that_exceeds_the_memory_for_one_range(api):
    annotations, names = {"padding": "p" * 250_000}, [f"padded-{number:02}" for number in range(RANGE_BYTES // 220_000)]
    for name in names:
        api.create(UNCACHED, {"metadata": {"name": name, "labels": {"padded": "yes"}, "annotations": annotations}})
    assert [item["metadata"]["name"] for item in api.get(UNCACHED, labelSelector="padded")["items"]] == names
    api.delete(UNCACHED, labelSelector="padded")


def deploy(api, name):
    """Create a Deployment, and wait until the controllers have created its pods."""
    pod = {**labelled(app=name), "spec": {"containers": [{"name": "web", "image": "web"}]}}
    spec = {"replicas": 3, "selector": {"matchLabels": {"app": name}}, "template": pod}
    api.create(f"{APPS}/deployments", named(name, spec=spec))
    wait_for(lambda: len(api.get(PODS, labelSelector=f"app={name}")["items"]) == 3, f"the pods of {name}")


def test_garbage_collection(api):
    deploy(api, "collected")
    api.delete(f"{APPS}/deployments/collected")
    for owned in (f"{APPS}/replicasets", PODS):
        wait_for(lambda owned=owned: not api.get(owned, labelSelector="app=collected")["items"], f"no {owned}")


def write(api, path, step):
    """Label an object, retrying until the store has a leader, and return the object."""
    wait_for(lambda: status_of(api.patch, path, labelled(step=step)) == 200, "a write")
    return api.get(path)


def wait_for_caches(api, item):
    """Wait until every watch cache has reached an object's revision."""
    wait_for(
        lambda: min(metric(api, "apiserver_watch_cache_resource_version").values()) >= version(item),
        "all watch caches to catch up",
    )


@pytest.mark.parametrize("stop", ["kill", pytest.param("stop", marks=pytest.mark.long)], ids=["crash", "graceful"])
def test_the_loss_of_the_leader_causes_no_relist(store, kubernetes, api, stop):
    def relists():
        # Other resources are also listed by the API server's periodic repairs.
        lists = metric(api, "etcd_requests_total", 'operation="list"', 'resource="configmaps"')
        assert lists
        return metric(api, "apiserver_watch_cache_initializations_total") | lists

    path = f"{MAPS}/{stop}"
    created = api.create(MAPS, named(stop))
    wait_for_caches(api, created)
    before = relists()
    assert len(before) > 40
    with api.watch(MAPS, resourceVersion=version(created)) as events:      # a relist would end it
        try:
            getattr(store.cluster.leader(), stop)()
            changed = write(api, path, "down")
            assert next(events) == {"type": "MODIFIED", "object": changed}
        finally:
            store.start()
        changed = write(api, path, "restarted")
        assert next(events) == {"type": "MODIFIED", "object": changed}
    wait_for_caches(api, changed)
    after = relists()
    assert {labels: after[labels] for labels in before} == before
    deploy(api, f"after-{stop}")
    assert kubernetes.processes["controller-manager"].poll() is None        # it exits if it loses its lease


@pytest.mark.long
def test_a_standby_controller_manager_takes_over(kubernetes, api):
    wait_for(lambda: status_of(api.get, LEADER_LEASE) == 200, "the first election")
    first = api.get(LEADER_LEASE)["spec"]
    kubernetes.start_controller_manager(CONTROLLERS, name="standby")
    kubernetes.kill("controller-manager")
    try:
        wait_for(lambda: api.get(LEADER_LEASE)["spec"]["holderIdentity"] != first["holderIdentity"], "a new leader")
    finally:
        kubernetes.processes["controller-manager"] = kubernetes.processes.pop("standby")
    assert api.get(LEADER_LEASE)["spec"]["leaseTransitions"] == first["leaseTransitions"] + 1
    deploy(api, "after-election")


def test_compacted_revisions_are_gone(api, first_page):
    def compacted(revision):
        return status_of(api.get, UNCACHED, resourceVersion=revision, resourceVersionMatch="Exact") == 410

    wait_for(lambda: compacted(int(first_page.revision) + 1), "the API server to compact")
    assert status_of(api.get, UNCACHED, limit=1, **{"continue": first_page.token}) == 410
    with api.watch(UNCACHED, resourceVersion=first_page.revision) as events:
        event = next(events)
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    assert not compacted(version(api.get(UNCACHED)))


def test_the_api_server_finds_nothing_missing(kubernetes, api):
    sizes = wait_for(lambda: metric(api, "apiserver_storage_size_bytes"), "the store's size")
    assert min(sizes.values()) > 0
    complaints = "Unimplemented|RequestWatchProgress feature is not supported|Cache consistency check failed"
    assert [line for line in kubernetes.log("apiserver").splitlines() if re.search(complaints, line)] == []
