"""The life of a release under a job queue's load. test_lifecycle.py runs this in the sandbox."""

import json
import re
import sys
from pathlib import Path

import redis

from fastkv.version import __version__
from tests.deploy.compose import ROOT
from tests.deploy.helm.chart import CHART, extract_first_chart
from tests.deploy.helm.machine import IPV4, S3, S3_KEYS, WITHIN_S, booted, rclone, sh, start, start_s3
from tests.framework.cluster import eventually

VALUES = {
    "image": {"tag": __version__},
    "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
    "spread": {"hosts": "preferred"},
    "quotas": [{"size": "1GiB"}, {"db": 1, "size": "64MiB", "policy": "allkeys-lru"}],
    "config": {"server": {"redis_pop_recovery": True}},
    "s3": {"endpoint": S3, "secretName": "s3"},
    "auth": {"secretName": "kvstore-admin"},
    "backup": {"to": "backups/nightly", "keep": 1, "schedule": "0 0 29 2 *"},
}


class Release:
    def __init__(self, name, celery_path):
        self.name, self._celery_path = name, celery_path
        self.host = f"{name}.kv.svc"
        self._create_secrets()
        self.password = sh("kubectl get secret kvstore-admin -o jsonpath={.data.password} | base64 -d")
        self.ca = f"{name}/certs/ca.crt"
        self.login = {"username": "admin", "password": self.password, "ssl": True, "ssl_ca_certs": self.ca}

    def _create_secrets(self):
        blocks = re.findall(r"```bash\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.DOTALL)
        (commands,) = [block for block in blocks if "fastkv cert ca" in block]
        sh(f"mkdir {self.name}; cd {self.name}\n{commands.replace('kvstore', self.name)}")

    def install(self, options="", chart=CHART):
        sh(f"helm install {self.name} {chart} --values values.json --wait {options}")

    def upgrade(self, options):
        sh(f"helm upgrade {self.name} {CHART} --reuse-values --wait {options}")
        sh(f"kubectl rollout status statefulset/{self.name} --timeout={WITHIN_S}s")

    def fastkv(self, arguments):
        return json.loads(sh(f"kubectl exec {self.name}-0 -c fastkv -- fastkv {arguments} --json"))

    def members(self):
        return self.fastkv("member list")["members"]

    def pods(self):
        """Return each pod's UID and number of restarts."""
        pods = json.loads(sh(f"kubectl get pods -l app.kubernetes.io/instance={self.name} -o json"))["items"]
        return {(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in pods}

    def start_celery(self, role):
        url = f"rediss://admin:{self.password}@{self.host}:6379/0?ssl_cert_reqs=required&ssl_ca_certs={self.ca}"
        worker = ["celery", "--app=jobs", "worker", "--concurrency=1", "--without-mingle", "--without-gossip"]
        path = f"{self._celery_path}:{Path(__file__).parent}"
        arguments = worker if role == "worker" else ["jobs"]
        return start(role, sys.executable, "-m", *arguments, BROKER_URL=url, PYTHONPATH=path)

    def back_up(self, job):
        """Run the CronJob, and return the name of the only backup that it leaves."""
        sh(f"kubectl create job {job} --from=cronjob/{self.name}-backup")
        sh(f"kubectl wait job/{job} --for=condition=Complete --timeout={WITHIN_S}s")
        (name,) = sh(rclone("lsf :s3:backups/nightly")).split()
        return name


def numbers(file):
    return set(Path(file).read_bytes().split())


def wait_for_more(file):
    count = len(numbers(file))
    eventually(lambda: len(numbers(file)) > count + 40, within_s=WITHIN_S, what=f"more jobs to be {file}")


def check_advertised_addresses(release):
    """Follow each kind of announcement from outside the namespace, verifying the certificate's names."""
    hosts = {f"{release.name}-{number}.{release.name}-peers.kv.svc" for number in range(3)}
    sentinel = redis.Sentinel([(release.host, 26379)], sentinel_kwargs=release.login, **release.login)
    assert sentinel.master_for(release.name).set("greeting", "hello")
    cluster = redis.RedisCluster(release.host, 7000, **release.login)
    assert {node.host for node in cluster.get_nodes()} == hosts
    assert cluster.get("greeting") == b"hello"
    etcdctl = f"etcdctl --cacert {release.ca} --user admin:{release.password} --dial-timeout 60s --command-timeout 60s"
    members = json.loads(sh(f"{etcdctl} --endpoints https://{release.host}:2379 member list -w json"))["members"]
    urls = {member["clientURLs"][0] for member in members}
    assert urls == {f"https://{host}:2379" for host in hosts}
    assert sh(f"{etcdctl} --endpoints {','.join(urls)} get greeting") == "greeting\nhello\n"


def check_quotas(release):
    cache = redis.Redis(release.host, db=1, **release.login)
    assert cache.config_get("maxmemory", "maxmemory-policy") == {
        "maxmemory": str(64 << 20), "maxmemory-policy": "allkeys-lru",
    }  # fmt: skip


def delete_the_leader(release):
    (leader,) = [member for member in release.members() if member["is_leader"]]
    pod = leader["raft"].partition(".")[0]
    sh(f"kubectl delete pod {pod}")
    sh(f"kubectl wait pod/{pod} --for=create && kubectl wait pod/{pod} --for=condition=Ready --timeout={WITHIN_S}s")


def change_a_setting(release):
    before = release.pods()
    release.upgrade("--set config.limits.databases=20")
    assert not before & release.pods()
    assert redis.Redis(release.host, **release.login).config_get("databases") == {"databases": "20"}


def scale_up_and_down(release):
    before = release.pods()
    for replicas in (5, 3):
        release.upgrade(f"--set replicas={replicas}")
        assert [member["role"] for member in release.members()] == ["voter"] * replicas
    sh(f"kubectl wait pod/{release.name}-3 pod/{release.name}-4 --for=delete --timeout={WITHIN_S}s")
    assert release.pods() == before


def run(celery_path):
    start_s3()
    sh("kubectl create secret generic s3" + "".join(f" --from-literal={k}={v}" for k, v in S3_KEYS.items()))
    sh("touch acknowledged executed; cat > values.json", json.dumps(VALUES))
    first = Release("kvstore", celery_path)
    first.install(chart=extract_first_chart(Path.cwd()))        # change_a_setting upgrades it to the current chart
    check_advertised_addresses(first)
    check_quotas(first)

    producer, worker = first.start_celery("producer"), first.start_celery("worker")
    # The second scaling finds the volumes of removed members.
    for step in (delete_the_leader, change_a_setting, scale_up_and_down, scale_up_and_down):
        wait_for_more("executed")
        step(first)
    under_load = first.back_up("under-load")
    worker.terminate()
    worker.wait(WITHIN_S)
    wait_for_more("acknowledged")       # a backlog that only the restored release can deliver
    producer.kill()
    producer.wait()
    backup = first.back_up("final")
    assert backup != under_load
    sh("helm uninstall kvstore --wait")

    second = Release("restored", celery_path)
    second.install(f"--set restore.from=backups/nightly/{backup} --set-json quotas=[]")
    check_quotas(second)
    acknowledged = numbers("acknowledged")
    assert acknowledged <= redis.Redis(second.host, **second.login).smembers("orders")
    assert acknowledged - numbers("executed")
    second.start_celery("worker")
    eventually(lambda: acknowledged <= numbers("executed"), within_s=WITHIN_S, what="every acknowledged job to run")
    print(f"{len(acknowledged)} jobs were acknowledged, and all of them ran")
    sh("helm uninstall restored --wait")
    run_without_helm(first)


def run_without_helm(release):
    """Apply kubernetes/ to the volumes and Secrets that the first release left, with changes for one small machine."""
    changes = [{"op": "remove", "path": "/spec/template/spec/affinity"}]
    for kind in ("containers", "initContainers"):
        changes.append({"op": "replace", "path": f"/spec/template/spec/{kind}/0/resources/requests/cpu", "value": "0"})
    overlay = {"resources": ["base"], "patches": [{"target": {"kind": "StatefulSet"}, "patch": json.dumps(changes)}]}
    sh(f"mkdir overlay; cp -r {ROOT}/kubernetes overlay/base; cat > overlay/kustomization.yaml", json.dumps(overlay))
    sh(f"kubectl apply -k overlay && kubectl rollout status statefulset/kvstore --timeout={WITHIN_S}s")
    assert release.fastkv("get greeting")["value"] == "hello"


if __name__ == "__main__":
    images, celery_path = sys.argv[1:]
    with booted(images, IPV4):
        run(celery_path)
