"""The chart on a real dual-stack API server, controller manager and scheduler. No kubelet runs the pods or hooks."""

import subprocess
from collections import Counter

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.api.etcd.kubernetes import Kubernetes, needs_kubernetes
from tests.deploy.helm.chart import CHART, extract_first_chart
from tests.framework.cluster import eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs("helm"), needs_kubernetes]
NAMESPACE = "/api/v1/namespaces/default"
WITHIN_S = 120


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    directory, (port,) = tmp_path_factory.mktemp("control"), free_ports(1)
    with running_cluster(directory, 1, extra=f"server: {{etcd_port: {port}}}"), Kubernetes(directory) as kubernetes:
        kubernetes.start_apiserver(
            [f"http://127.0.0.1:{port}"], "--service-cluster-ip-range=10.0.0.0/24,fd00:10::/112",
            "--disable-admission-plugins=TaintNodesByCondition",
            "--feature-gates=MaxUnavailableStatefulSet=true",       # adds a default that OnDelete does not allow
        )  # fmt: skip
        kubernetes.start_controller_manager("--leader-elect=false", "--controllers=statefulset,persistentvolume-binder")
        kubernetes.start_scheduler()
        yield kubernetes


def helm(kubernetes, *arguments):
    subprocess.run(["helm", f"--kubeconfig={kubernetes.kubeconfig}", *arguments, "--no-hooks"], check=True)


def pods(kubernetes, release):
    return kubernetes.api.get(f"{NAMESPACE}/pods", labelSelector=f"app.kubernetes.io/instance={release}")["items"]


def add_machine(kubernetes, name):
    """Add a machine whose zone is the first letter of its name, and a volume that every machine can use."""
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name[0]}
    status = {"capacity": {"cpu": "8", "memory": "16Gi", "pods": "10"}}
    kubernetes.api.create("/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
    volume = {
        "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"},
        "storageClassName": "zones",
    }  # fmt: skip
    kubernetes.api.create("/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": volume})


def test_no_zone_gets_a_majority(kubernetes):
    def wait_for(*counts, refused=0):
        def is_placed():
            found = pods(kubernetes, "zones")
            zones = Counter(pod["spec"]["nodeName"][0] for pod in found if "nodeName" in pod["spec"])
            assert max(zones.values(), default=0) <= max(counts)
            pending = sum("topology spread constraints" in str(pod["status"]) for pod in found)
            return (sorted(zones.values()), pending) == (list(counts), refused)

        eventually(is_placed, within_s=WITHIN_S, what=f"{counts} pods in the zones")

    for name in ("a1", "a2", "a3", "b1", "b2"):
        add_machine(kubernetes, name)
    helm(kubernetes, "install", "zones", CHART, "--set=spread.zones=required,persistence.storageClass=zones")
    wait_for(1, 1, refused=1)
    add_machine(kubernetes, "c1")
    wait_for(1, 1, 1)
    helm(kubernetes, "upgrade", "zones", CHART, "--reuse-values", "--set=replicas=5")
    wait_for(1, 2, 2)


@pytest.mark.parametrize("server_side", ["true", "false"])
def test_a_release_of_the_first_chart_is_upgraded_repaired_and_rolled_back(kubernetes, tmp_path, server_side):
    name = f"old-{server_side}"
    helm(kubernetes, "install", name, extract_first_chart(tmp_path), f"--server-side={server_side}")
    for values, strategy in (
        ("image.tag=next", "RollingUpdate"), ("repair=true", "OnDelete"), ("repair=false", "RollingUpdate"),
    ):  # fmt: skip
        helm(kubernetes, "upgrade", name, CHART, "--reuse-values", f"--set={values}")
        spec = kubernetes.api.get(f"/apis/apps/v1/namespaces/default/statefulsets/{name}")["spec"]
        assert spec["updateStrategy"]["type"] == strategy
        assert spec["template"]["spec"]["securityContext"]["runAsUser"] == 10001
    helm(kubernetes, "rollback", name, "1")


def test_a_pod_that_is_deleted_during_an_update_gets_the_new_template(kubernetes):
    def updated():
        return [pod["spec"]["containers"][0]["image"] == "fastkv:next" for pod in pods(kubernetes, "stuck")]

    helm(kubernetes, "install", "stuck", CHART)
    eventually(lambda: updated() == [False] * 3, within_s=WITHIN_S, what="the pods")
    helm(kubernetes, "upgrade", "stuck", CHART, "--set=image.tag=next")
    eventually(lambda: updated() == [False, False, True], within_s=WITHIN_S, what="the update to start")
    kubernetes.api.delete(f"{NAMESPACE}/pods/stuck-0")
    eventually(lambda: len(updated()) == 3, within_s=WITHIN_S, what="the pod to return")
    assert updated() == [True, False, True]


@pytest.mark.sample
def test_every_service_can_have_both_families(kubernetes):
    values = "service.ipFamilyPolicy=PreferDualStack,service.ipFamilies={IPv6},podServices.enabled=true"
    helm(kubernetes, "install", "dual", CHART, f"--set={values}")
    services = kubernetes.api.get(f"{NAMESPACE}/services", labelSelector="app.kubernetes.io/instance=dual")["items"]
    assert [service["spec"]["ipFamilies"] for service in services] == [["IPv6", "IPv4"]] * 5
