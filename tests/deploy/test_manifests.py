"""What the files for Compose, Kubernetes and systemd say agrees with the image, with the schemas, and with the code."""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from fastkv.cli.output import Exit
from fastkv.config import NodeConfig, load_config
from fastkv.config.settings import ServerSettings
from fastkv.net.certificates import WILDCARD_NODE, node_uri
from fastkv.server.runtime import EXIT_BROKEN, EXIT_FAILED, EXIT_TEMPFAIL
from fastkv.version import __version__
from tests.deploy.compose import CERTS, ROOT, SERVICES
from tests.deploy.manifests import CONTAINER, MANIFESTS, POD, resource, run_in_pod

IMAGE = f"fastkv:{__version__}"
CLIENT_PORTS = {"redis_port": 6379, "sentinel_port": 26379, "redis_cluster_port": 7000, "etcd_port": 2379}
UNIT = ROOT / "deploy" / "systemd" / "fastkv.service"


COMPOSE = yaml.safe_load((ROOT / "docker-compose.yml").read_text())


# -- all of them -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["Dockerfile", "docker-compose.postgres.yml", "docs/deployment.md"])
def test_the_image_s_tag_is_the_release_number(name: str) -> None:
    assert set(re.findall(r"\bfastkv:\d+\.[\w.]+", (ROOT / name).read_text())) == {IMAGE}


def test_each_deployment_has_tls_authentication_and_the_same_ports(tmp_path: Path) -> None:
    files = [*(ROOT / "deploy").glob("docker/*.yaml"), UNIT.parent / "cluster.yaml", tmp_path / "configmap"]
    files[-1].write_text(resource("ConfigMap")["data"]["cluster.yaml"])
    assert len(files) == 4
    for file in files:
        config = load_config(file, {"RAFT_NODE_ID": "node-1"}, {})
        assert (config.tls.enforced, config.auth.enabled, config.security.insecure) == (True, True, False), file
        assert config.server.host == "::" or file.parent == UNIT.parent, "a container may have only IPv6"
        assert {name: getattr(config.server, name) for name in CLIENT_PORTS} == CLIENT_PORTS, file


# -- the image's packages ----------------------------------------------------------------------------------------------


def test_the_image_s_packages_are_pinned_by_hash_and_are_what_the_project_asks_for() -> None:
    text = "".join(path.read_text() for path in (ROOT / "deploy" / "docker").glob("*requirements.txt"))
    pins = re.findall(r"^([\w.-]+)==(\S+) \\\n    --hash=sha256:[0-9a-f]{64}", text, re.MULTILINE)
    assert len(pins) == text.count("==")
    pinned = {canonicalize_name(name): version for name, version in pins}
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    for asked in [*project["dependencies"], *extras["redis"], *extras["postgres"], *extras["otel"]]:
        requirement = Requirement(asked)
        assert requirement.specifier.contains(pinned[canonicalize_name(requirement.name)]), asked


# -- Compose -----------------------------------------------------------------------------------------------------------


def configured(name: str, **environment: str) -> NodeConfig:
    return load_config(ROOT / "deploy" / "docker" / name, environment, {})


def test_with_postgresql_each_node_finds_the_server() -> None:
    with_it = yaml.safe_load((ROOT / "docker-compose.postgres.yml").read_text())
    server = with_it["services"].pop("postgres")
    assert tuple(with_it["services"]) == SERVICES
    for name, service in with_it["services"].items():
        told = {**COMPOSE["services"][name]["environment"], **service["environment"], "KV_DB_PASSWORD": "secret"}
        storage = configured("compose.yaml", **{k: v for k, v in told.items() if k != "KV_CONFIG"}).storage
        assert (storage.engine, storage.postgres.host, storage.postgres.password) == ("postgres", "postgres", "secret")
        assert server["environment"]["POSTGRES_DB"] == storage.postgres.database
        assert server["environment"]["POSTGRES_USER"] == storage.postgres.user
        assert server["environment"]["POSTGRES_PASSWORD"] == service["environment"]["KV_DB_PASSWORD"]
        assert storage.postgres.ssl_mode == "disable", "the server has no certificate"


@pytest.mark.parametrize("file", sorted(ROOT.glob("docker-compose*.yml")), ids=lambda file: file.name)
def test_no_password_has_a_known_value(file: Path) -> None:
    for service in yaml.safe_load(file.read_text())["services"].values():
        for name, value in service.get("environment", {}).items():
            if name.endswith("PASSWORD"):
                assert re.fullmatch(r"\$\{\w+:(-|\?[^}]+)\}", value), "it must be empty or required"


def test_three_nodes_with_the_ports_that_are_promised() -> None:
    assert tuple(COMPOSE["services"]) == SERVICES
    for number, service in enumerate(COMPOSE["services"].values(), 1):
        http, raft = service["ports"]
        assert http == f"${{KVSTORE_BIND:-127.0.0.1}}:${{KVSTORE_HTTP_PORT_{number}:-{8080 + number}}}:{8080 + number}"
        assert raft == f"${{KVSTORE_BIND:-127.0.0.1}}:${{KVSTORE_RAFT_PORT_{number}:-{9000 + number}}}:{9000 + number}"
        assert service["image"] == f"${{KVSTORE_IMAGE:-{IMAGE}}}"
        assert service["healthcheck"]["test"] == ["CMD", "fastkv-healthcheck"]
        assert service["deploy"]["replicas"] == 1
        assert service["volumes"] == [f"kvstore-data-{number}:/var/lib/fastkv", f"kvstore-certs:{CERTS}"]


@pytest.mark.parametrize("service", SERVICES)
def test_the_settings_of_the_services_agree(service: str) -> None:
    environment = COMPOSE["services"][service]["environment"]
    config = configured("compose.yaml", **{k: v for k, v in environment.items() if k != "KV_CONFIG"})
    own = config.cluster.nodes[config.node_id]
    assert config.node_id == service.removeprefix("kvstore-")
    assert (own.raft.host, own.http.host) == (service, service)
    assert (config.server.raft_port, config.server.http_port) == (own.raft.port, own.http.port)
    assert environment["KV_CONFIG"] == "/etc/fastkv/compose.yaml"


def test_a_container_can_serve_the_binary_protocol_on_redis_port():
    server = configured("single-node.yaml", KV_RAFT_PORT="6379", KV_ETCD_PORT="0").server
    assert (server.raft_port, server.redis_port, server.etcd_port) == (6379, 0, 0)


def test_one_node_in_a_container() -> None:
    config = configured("single-node.yaml")
    assert (config.node_id, config.server.raft_port, config.server.http_port) == ("node-1", 9001, 8081)


@pytest.mark.parametrize("service", SERVICES)
def test_a_swarm_s_secrets_are_what_the_nodes_look_for(service: str) -> None:
    over = yaml.safe_load((ROOT / "docker-compose.swarm.yml").read_text())
    config = configured("compose.yaml", RAFT_NODE_ID="node-1")
    given = over["services"][service]
    *certificates, password = given["secrets"]
    assert {one["target"] for one in certificates} == {config.tls.ca, config.tls.cert, config.tls.key}
    assert given["environment"]["FASTKV_PASSWORD_FILE"] == f"/run/secrets/{password['source']}"
    assert over["secrets"].keys() == {one["source"] for one in given["secrets"]}
    assert given["deploy"]["placement"]["constraints"] == [f"node.labels.{service} == true"]


# -- Kubernetes --------------------------------------------------------------------------------------------------------


def test_kustomize_is_given_every_file() -> None:
    listed = yaml.safe_load((ROOT / "kubernetes" / "kustomization.yaml").read_text())["resources"]
    assert {*listed, "kustomization.yaml"} == {path.name for path in MANIFESTS}


def test_cert_manager_is_asked_for_what_the_pods_need() -> None:
    found = yaml.safe_load_all((ROOT / "kubernetes" / "cert-manager" / "certificates.yaml").read_text())
    (asked,) = [one for one in found if one["metadata"]["name"] == "kvstore-tls"]
    spec, cluster = asked["spec"], yaml.safe_load(resource("ConfigMap")["data"]["cluster.yaml"])["cluster"]
    assert spec["secretName"] in [volume["secret"]["secretName"] for volume in POD["volumes"] if "secret" in volume]
    assert spec["uris"] == [node_uri(cluster["name"], WILDCARD_NODE)]
    assert {"localhost", *(node["raft"].split(":")[0] for node in cluster["nodes"].values())} <= set(spec["dnsNames"])
    assert {"server auth", "client auth"} <= set(spec["usages"])


@pytest.mark.parametrize("ordinal", [0, 1, 2])
def test_a_pod_s_ordinal_is_its_node(ordinal: int, tmp_path: Path) -> None:
    """The container's own command, with another program in fastkv's place; and the ConfigMap, read as fastkv does."""
    (tmp_path / "fastkv").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "fastkv").chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    assert CONTAINER["command"] == ["/bin/bash", "-ec"]
    (tmp_path / "password").write_text("a $ecret")
    script = CONTAINER["args"][0].replace("/dev/shm", str(tmp_path))
    said = run_in_pod(script, f"kvstore-{ordinal}", PATH=path, FASTKV_PASSWORD_FILE=f"{tmp_path}/password").split()
    assert (tmp_path / "first-user").read_text() == "admin:a $ecret"
    assert said[:3] == ["serve", "--config", "/etc/kvstore/cluster.yaml"]
    (tmp_path / "cluster.yaml").write_text(resource("ConfigMap")["data"]["cluster.yaml"])
    config = load_config(tmp_path / "cluster.yaml", {}, {"node_id": said[4]})
    headless = resource("Service", "kvstore-peers")
    name = f"kvstore-{ordinal}.{headless['metadata']['name']}"
    assert config.cluster.nodes[config.node_id].raft == (name, config.server.raft_port)
    assert config.cluster.nodes[config.node_id].http == (name, config.server.http_port)
    ports = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
    assert {f"{name.replace('-', '_')}_port": port for name, port in ports.items()} == {
        "raft_port": config.server.raft_port, "http_port": config.server.http_port, **CLIENT_PORTS,
    }  # fmt: skip
    assert len(config.cluster.nodes) == resource("StatefulSet")["spec"]["replicas"]


def test_services_and_budget_find_the_pods() -> None:
    headless, client = resource("Service", "kvstore-peers"), resource("Service")
    labels = resource("StatefulSet")["spec"]["template"]["metadata"]["labels"]
    assert labels == {"app.kubernetes.io/name": "kvstore"}, "the selector of earlier releases cannot be changed"
    assert headless["spec"]["clusterIP"] == "None"
    assert headless["spec"]["publishNotReadyAddresses"] is True
    assert "publishNotReadyAddresses" not in client["spec"]
    assert resource("StatefulSet")["spec"]["serviceName"] == headless["metadata"]["name"]
    for selector in (
        headless["spec"]["selector"],
        client["spec"]["selector"],
        resource("PodDisruptionBudget")["spec"]["selector"]["matchLabels"],
        resource("NetworkPolicy")["spec"]["podSelector"]["matchLabels"],
    ):
        assert selector.items() <= labels.items()
    assert resource("PodDisruptionBudget")["spec"]["maxUnavailable"] == 1
    assert resource("PodDisruptionBudget")["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


def test_other_services_put_nothing_into_a_pod_s_environment() -> None:
    assert POD["enableServiceLinks"] is False


def test_probes_use_the_right_endpoints() -> None:
    assert CONTAINER["image"] == IMAGE
    probes = {name: CONTAINER[name]["httpGet"] for name in ("startupProbe", "livenessProbe", "readinessProbe")}
    paths = {name: probe["path"] for name, probe in probes.items()}
    assert paths == {"startupProbe": "/livez", "livenessProbe": "/livez", "readinessProbe": "/readyz"}
    assert {probe["scheme"] for probe in probes.values()} == {"HTTPS"}


# -- systemd -----------------------------------------------------------------------------------------------------------


def test_the_unit_allows_mincore_which_no_system_call_group_of_a_service_has() -> None:
    assert "SystemCallFilter=@system-service mincore" in UNIT.read_text().splitlines()


@pytest.mark.needs("systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    """With another program in the place of fastkv's, which every unit names where deployment.md installs it."""
    program = "/usr/local/lib/fastkv/bin/fastkv"
    assert f"{Path(program).parents[1]}/bin/pip install ." in (ROOT / "docs" / "deployment.md").read_text()
    units = [path for path in UNIT.parent.iterdir() if path.suffix in (".service", ".timer")]
    for unit in units:
        text = unit.read_text()
        assert re.findall(r"^ExecStart=(\S+)", text, re.MULTILINE) == [program] * (unit.suffix == ".service")
        (tmp_path / unit.name).write_text(text.replace(program, "/bin/true"))
    done = subprocess.run(
        ["systemd-analyze", "verify", *(str(tmp_path / unit.name) for unit in units)], capture_output=True, text=True,
        timeout=120, check=False, env={**os.environ, "SYSTEMD_LOG_LEVEL": "warning"},
    )  # fmt: skip
    assert (done.returncode, [line for line in done.stderr.splitlines() if "fastkv" in line]) == (0, [])


def test_the_unit_waits_for_readiness_and_a_clean_stop() -> None:
    settings = dict(re.findall(r"^(\w+)=(.*)$", UNIT.read_text(), re.MULTILINE))
    assert (settings["Type"], settings["User"], settings["Restart"]) == ("notify", "fastkv", "on-failure")
    assert int(settings["TimeoutStopSec"]) >= 30


def test_the_unit_restarts_only_when_that_may_help() -> None:
    settings = dict(re.findall(r"^(\w+)=(.*)$", UNIT.read_text(), re.MULTILINE))
    assert settings["StartLimitIntervalSec"] == "0"
    given_up = set(map(int, settings["RestartPreventExitStatus"].split()))
    assert given_up == {EXIT_FAILED, Exit.USAGE}
    assert not given_up & {EXIT_TEMPFAIL, EXIT_BROKEN}


def test_three_machines() -> None:
    """Each listens on its own address, with timeouts that a network does not exceed."""
    given = dict(re.findall(r"^(\w+)=(.*)$", (UNIT.parent / "environment").read_text(), re.MULTILINE))
    assert given.keys() == {"RAFT_NODE_ID", "FASTKV_ENDPOINTS", "FASTKV_CA"}
    for number in (1, 2, 3):
        environment = {**given, "RAFT_NODE_ID": f"node-{number}"}
        config = load_config(UNIT.parent / "cluster.yaml", environment, {"data_dir": "/var/lib/fastkv"})
        assert config.server == ServerSettings(f"10.0.0.1{number}", raft_port=9001, http_port=8081, **CLIENT_PORTS)
        assert (config.raft.election_timeout_ms, config.raft.heartbeat_timeout_ms) == (1000, 100)
        assert (config.tls.enabled, config.auth.enabled, config.security.insecure) == (True, True, False)
        assert {str(node.raft) for node in config.cluster.nodes.values()} == set(given["FASTKV_ENDPOINTS"].split(","))
