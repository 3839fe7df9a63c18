"""What the chart renders, including the resources of operators that test_lifecycle.py does not run."""

import json
import subprocess
import sys

import kubernetes_validate
import pytest
import yaml

from fastkv.config import load_config
from tests.deploy.compose import ROOT

pytestmark = pytest.mark.needs("helm")
CHART = ROOT / "deploy/helm/fastkv"
EVERYTHING = (
    "backup.to=bucket/a", "restore.from=bucket/a/b", "podServices.enabled=true", "tls.certManager.enabled=true",
    "monitoring.serviceMonitor.enabled=true", "monitoring.rules.enabled=true", "monitoring.dashboard.enabled=true",
    "advertisedHost=$(POD_NAME).example.com", "quotas[0].size=1GiB", "tolerations[0].operator=Exists",
)  # fmt: skip


def template(*values, chart=CHART, file=""):
    command = ["helm", "template", "shop", chart, "--namespace=prod", "--values=-", *(f"--set={v}" for v in values)]
    return subprocess.run(command, input=file, capture_output=True, text=True, check=False)


def render(*values, **options):
    done = template(*values, **options)
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout) if one}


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
