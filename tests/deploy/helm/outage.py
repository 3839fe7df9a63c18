"""Routine operations while a voter is down, with IPv6 only and an arbitrary user. test_lifecycle.py runs this."""

import json
import sys

from tests.deploy.helm.chart import CHART
from tests.deploy.helm.lifecycle import VALUES, Release, check_advertised_addresses, check_quotas
from tests.deploy.helm.machine import IPV6, WITHIN_S, booted, sh
from tests.framework.cluster import eventually

LIKE_OPENSHIFT = {"runAsUser": 1000660000, "runAsGroup": 0, "fsGroup": 1000660000}
TOLERATE = "--set tolerations[0].key=broken,tolerations[0].operator=Exists"


def break_the_first_pod(taint):
    sh(f"kubectl taint node machine {taint}:NoSchedule && kubectl delete pod kvstore-0")
    sh("kubectl wait pod/kvstore-0 --for=create")


def healthy_pods():
    return sh("kubectl get pod kvstore-1 kvstore-2 -o jsonpath='{..uid} {..deletionTimestamp}'")


def repair_by_upgrading():
    before = healthy_pods()
    break_the_first_pod("broken")
    upgrade = f"helm upgrade kvstore {CHART} --reuse-values {TOLERATE}"
    assert "node-1 is unreachable" in sh(f"! {upgrade} 2>&1")
    assert "REPAIR MODE" in sh(f"{upgrade} --set repair=true")
    sh("kubectl delete pod kvstore-0 && kubectl wait pod/kvstore-0 --for=create")
    sh(f"kubectl wait pod/kvstore-0 --for=condition=Ready --timeout={WITHIN_S}s")
    assert healthy_pods() == before


def restart_without_helm():
    break_the_first_pod("again")
    sh("kubectl rollout restart statefulset/kvstore")
    eventually(
        lambda: sh("sleep 2; kubectl logs kvstore-2 -c fastkv").count("not stopping yet: node-1") > 5,
        within_s=WITHIN_S, what="the deleted pod to wait",
    )  # fmt: skip
    sh("kubectl exec kvstore-1 -c fastkv -- fastkv put majority kept --timeout 30s")
    sh(f"kubectl taint node machine again- && kubectl rollout status statefulset/kvstore --timeout={WITHIN_S}s")


def run():
    sh("cat > values.json", json.dumps({**VALUES, "backup": {}, "podSecurityContext": LIKE_OPENSHIFT}))
    release = Release("kvstore", celery_path=None)
    release.install()
    check_advertised_addresses(release)
    check_quotas(release)
    repair_by_upgrading()
    release.upgrade("--set repair=false")
    restart_without_helm()
    break_the_first_pod("last")
    sh("helm uninstall kvstore")
    sh(f"kubectl wait pod/kvstore-1 pod/kvstore-2 --for=delete --timeout={WITHIN_S}s")


if __name__ == "__main__":
    with booted(sys.argv[1], IPV6):
        run()
