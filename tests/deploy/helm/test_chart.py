"""What the chart renders, including the resources of operators that test_lifecycle.py does not run."""

import json
import re
import shlex
import subprocess
import sys

import kubernetes_validate
import pytest
import yaml

from fastkv.config import load_config
from fastkv.service.maintenance import SIZE
from tests.deploy.compose import ROOT
from tests.deploy.helm.chart import CHART, pod_of, render, template

pytestmark = pytest.mark.needs("helm")
EVERYTHING = (
    "backup.to=bucket/a", "restore.from=bucket/a/b", "podServices.enabled=true", "tls.certManager.enabled=true",
    "monitoring.serviceMonitor.enabled=true", "monitoring.rules.enabled=true", "monitoring.dashboard.enabled=true",
    "advertisedHost=$(POD_NAME).example.com", "quotas[0].size=1GiB", "tolerations[0].operator=Exists",
)  # fmt: skip


def test_the_plain_manifests_are_generated_from_the_chart(tmp_path):
    subprocess.run([sys.executable, ROOT / "scripts/manifests.py", tmp_path], check=True)
    differences = subprocess.run(["diff", "-r", "-x", "kustomization.yaml", tmp_path, ROOT / "kubernetes"], check=False)
    assert differences.returncode == 0, "run scripts/manifests.py"


@pytest.mark.long
def test_kubernetes_own_resources_match_their_schemas():
    for one in render(*EVERYTHING).values():
        if not one["apiVersion"].startswith(("cert-manager.io", "monitoring.coreos.com")):
            kubernetes_validate.validate(one, "1.37", strict=True)


def test_the_package_has_the_alerts_the_dashboard_and_a_certificate_for_every_name(tmp_path):
    subprocess.run(["helm", "package", CHART], cwd=tmp_path, check=True)
    found = render(*EVERYTHING, chart=next(tmp_path.glob("*.tgz")))
    assert found["PrometheusRule", "shop"]["spec"] == yaml.safe_load((CHART / "files/alerts.yml").read_text())
    dashboard = found["ConfigMap", "shop-dashboard"]["data"]["fastkv.json"]
    assert json.loads(dashboard) == json.loads((ROOT / "deploy/grafana/fastkv.json").read_text())
    monitor = found["ServiceMonitor", "shop"]["spec"]
    labels = {name: one["metadata"]["labels"] for (kind, name), one in found.items() if kind == "Service"}
    selector = monitor["selector"]["matchLabels"].items()
    assert [name for name in labels if selector <= labels[name].items()] == ["shop-peers"]
    needed = {monitor["endpoints"][0]["tlsConfig"]["serverName"], "shop.prod.svc", "shop-4.example.com"}
    assert needed <= set(found["Certificate", "shop-tls"]["spec"]["dnsNames"])


@pytest.mark.parametrize("kind", ["LoadBalancer", "NodePort"])
def test_external_services_keep_the_addresses_that_the_network_policy_admits(kind):
    def policies(*values):
        found = {name: one["spec"] for (what, name), one in render(*values).items() if what == "Service"}
        return {name: policy for name, spec in found.items() if (policy := spec.get("externalTrafficPolicy"))}

    external = f"service.type={kind}", "podServices.enabled=true"
    assert policies(*external) == dict.fromkeys(("shop", "shop-0", "shop-1", "shop-2"), "Local")
    assert policies(*external, "service.externalTrafficPolicy=Cluster")["shop"] == "Cluster"
    assert policies(*external, "podServices.externalTrafficPolicy=null")["shop-0"] == "Local", "as with --reuse-values"
    assert not policies("podServices.enabled=true", "podServices.type=ClusterIP"), "Kubernetes rejects it there"


def test_a_shard_s_backup_job_may_connect_to_the_other_shards():
    found = render("backup.to=bucket/a", "shards.group=all")
    job = found["CronJob", "shop-backup"]["spec"]["jobTemplate"]["spec"]["template"]
    admitted = found["NetworkPolicy", "shop"]["spec"]["ingress"][0]["from"]
    assert {"podSelector": {"matchLabels": {"all-client": "true"}}} in admitted
    assert job["metadata"]["labels"]["all-client"] == "true"
    variables = set(re.findall(r"\$([A-Z]+_[A-Z]+)", (CHART / "files/backup.sh").read_text()))
    assert variables <= {each["name"] for each in job["spec"]["containers"][0]["env"]}


@pytest.mark.needs("promtool")
def test_a_pod_that_service_discovery_has_dropped_raises_an_alert(tmp_path):
    found = render(*EVERYTHING)
    for name in ("shop", "shop-pods"):
        (tmp_path / name).write_text(json.dumps(found["PrometheusRule", name]["spec"]))
    series = [{"series": f'up{{job="fastkv/prod/shop",instance="shop-{n}"}}', "values": "1x10"} for n in (0, 2)]
    firing = 'sum by (instance) (ALERTS{alertname="FastkvNodeDown",alertstate="firing"})'
    check = {"expr": firing, "eval_time": "5m", "exp_samples": [{"labels": '{instance="shop-1"}', "value": 1}]}
    case = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    (tmp_path / "test").write_text(json.dumps({"rule_files": ["shop", "shop-pods"], "tests": [case]}))
    assert subprocess.run(["promtool", "test", "rules", "test"], cwd=tmp_path, check=False).returncode == 0


def test_large_numbers_and_closed_ports_reach_the_nodes(tmp_path):
    """Helm reads the numbers of a values file as floats."""
    found = render("ports.etcd=0", file="config: {history: {bytes: 134217728}}\nquotas: [{size: 3000000000, db: 0}]")
    (tmp_path / "join.yaml").write_text(found["ConfigMap", "shop"]["data"]["join.yaml"])
    config = load_config(tmp_path / "join.yaml", {}, {"node_id": "node-5"})
    assert (config.history.bytes, config.server.etcd_port, config.server.redis_port) == (134217728, 0, 6379)
    assert "etcd" not in [port["name"] for port in found["Service", "shop"]["spec"]["ports"]]
    assert "quota set 3000000000 --db 0 --policy noeviction" in str(found["Job", "shop-configure"])


@pytest.mark.parametrize(
    "value", ["replicas=4", "replica=3", "advertisedHost=example.com", "backup.keep=0", "config.server.etcd_port=1"]
)
def test_the_schema_names_an_invalid_value(value):
    done = template(value)
    assert done.returncode != 0
    assert value.partition("=")[0].rpartition(".")[2] in done.stderr


def test_the_cluster_protocol_can_announce_one_host():
    assert 'KV_ADVERTISE_HOST, value: "$(POD_NAME).example"' in template("advertisedHost=$(POD_NAME).example").stdout
    assert 'KV_REDIS_CLUSTER_ADVERTISE_ADDRESS, value: "kv.svc:7000"' in template("redisClusterHost=kv.svc").stdout


def test_sizes_and_durations_are_accepted_in_each_spelling():
    sizes = {"2Gi": 2 << 30, "2G": 2 * 10**9, "100mb": 10**8, "512k": 512_000, "1.5 GiB": 3 << 29, "129e6": 129 * 10**6}
    found = render(
        "persistence.size=20GiB", "monitoring.serviceMonitor.interval=1m30s",
        file=json.dumps({"quotas": [{"size": size} for size in sizes]}),
    )  # fmt: skip
    commands = pod_of(found["Job", "shop-configure"])["containers"][0]["args"][0].splitlines()[1:]
    assert [SIZE.parse(shlex.split(command)[3]) for command in commands] == list(sizes.values())
    (claim,) = found["StatefulSet", "shop"]["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == "20Gi"


@pytest.mark.parametrize(
    ("apis", "context", "expected"),
    [
        ("v1", "{}", [10001, 10001, 10001]),
        ("security.openshift.io/v1", "{}", [None, None, None]),
        ("v1", "{runAsUser: 1000660000, runAsGroup: 0, fsGroup: null}", [1000660000, 0, None]),
    ],
)
def test_every_pod_has_the_chosen_user_and_groups(apis, context, expected):
    found = render(*EVERYTHING, apis=apis, file=f"podSecurityContext: {context}")
    pods = [pod_of(one) for (kind, _), one in found.items() if kind in ("StatefulSet", "Job", "CronJob")]
    assert len(pods) == 5
    for pod in pods:
        assert [pod["securityContext"].get(name) for name in ("runAsUser", "runAsGroup", "fsGroup")] == expected
        assert pod["securityContext"]["runAsNonRoot"]


def test_scaling_and_repair_mode_restart_no_pod():
    before, after = (
        render("spread.zones=required", values)["StatefulSet", "shop"]["spec"]["template"]
        for values in ("replicas=3", "replicas=5,repair=true")
    )
    assert before == after


def test_a_shard_sets_its_own_quotas():
    found = render("shards.group=store", "quotas[0].size=1GiB")
    assert 'quota set "1GiB" --shard shop' in str(found["Job", "shop-configure"])


def test_the_shards_of_a_group_admit_each_other():
    found = render("shards.group=store")
    labels = found["StatefulSet", "shop"]["spec"]["template"]["metadata"]["labels"]
    admitted = found["NetworkPolicy", "shop"]["spec"]["ingress"][0]["from"]
    assert {"podSelector": {"matchLabels": {"store-client": labels["store-client"]}}} in admitted
    assert "common CA" in template("shards.group=store", "tls.certManager.enabled=true").stderr
