"""The CPU time of a store under a real kube-apiserver. Both stores get the same requests."""

import tempfile
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from bench.etcd_api.stores import Store
from tests.api.etcd.kubernetes import Api, Kubernetes

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
OBJECTS_PER_SECOND = 20
REQUESTS_PER_OBJECT = 6
CLIENTS = 4
PODS = "/api/v1/namespaces/default/pods"
POD_CLIENTS = 16


@contextmanager
def serving(store: Store) -> Iterator[Api]:
    """Run an API server on all nodes of the store, and yield its client."""
    with Kubernetes(Path(tempfile.mkdtemp(dir=store.directory))) as kubernetes:
        kubernetes.start_apiserver(store.urls)
        yield kubernetes.api


def cpu_ms_per_request(store: Store, api: Api, seconds: float) -> float:
    """Return the CPU time of all nodes per API request, including the API server's background work."""
    objects = max(1, round(seconds * OBJECTS_PER_SECOND))
    began, cpu_seconds = time.monotonic(), store.cpu_seconds()

    def use_object(number: int) -> None:
        time.sleep(max(0.0, began + number / OBJECTS_PER_SECOND - time.monotonic()))
        name = uuid.uuid4().hex
        path = f"{CONFIG_MAPS}/{name}"
        api.create(CONFIG_MAPS, {"metadata": {"name": name}, "data": {"content": "v" * 2048}})
        api.patch(path, {"data": {"state": "patched"}})
        item = api.get(path)
        api.update(path, {**item, "data": {**item["data"], "state": "updated"}})
        api.get(CONFIG_MAPS, limit=500)
        api.delete(path)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(use_object, range(objects)))
    return (store.cpu_seconds() - cpu_seconds) * 1000 / (objects * REQUESTS_PER_OBJECT)


def cpu_ms_per_pod(store: Store, api: Api, count: int) -> float:
    """Create pods as fast as the API server can, and return the CPU time of all nodes for each."""
    spec, cpu_seconds = {"containers": [{"name": "app", "image": "app"}]}, store.cpu_seconds()

    def create(_: int) -> None:
        api.create(PODS, {"metadata": {"name": uuid.uuid4().hex, "annotations": {"filler": "v" * 2048}}, "spec": spec})

    with ThreadPoolExecutor(POD_CLIENTS) as pool:
        list(pool.map(create, range(count)))
    return (store.cpu_seconds() - cpu_seconds) * 1000 / count
