"""Real nodes with separate, wrong and replaced certificates, and `fastkv cluster up --secure`."""

import json
import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from cryptography import x509

import fastkv
from fastkv.chaos.local.ports import free_ports
from fastkv.net.ca import CertificateAuthority
from tests.cli.in_process import run
from tests.e2e.shell import ACTIVATE, ROOT, Shell
from tests.framework.clients import binary_client, certificates
from tests.framework.cluster import Cluster, Node, eventually
from tests.framework.security import CERTIFIED_ADMIN, running_secure_cluster, tls_settings

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(240)]


def files(directory: Path, name: str = "nodes") -> str:
    return f"cert: {directory}/{name}.crt, key: {directory}/{name}.key"


def wait_for_problem(node: Node, text: str) -> None:
    eventually(lambda: text in node.problems(), what=f"{text!r}; see {node.log_path}")


def wait_until_healthy(cluster: Cluster) -> None:
    eventually(lambda: all(not node.problems() and node.health()["status"] == "ok" for node in cluster), what="health")


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Cluster]:
    """Two nodes that are not started yet."""
    cluster = Cluster(tmp_path, 2)
    yield cluster
    cluster.close()


def start(node: Node, settings: str) -> None:
    node.configure(**yaml.safe_load(settings) or {})
    node.start()


def test_a_public_certificate_needs_no_client_ca(pair: Cluster, tmp_path: Path) -> None:
    public, private = tmp_path / "public", tmp_path / "private"
    CertificateAuthority.create(public, "public", 90).node("unrelated", "web", [], 90)
    CertificateAuthority.create(private, "private", 90).node(f"test-{tmp_path.name}", "*", [], 90)
    for node in pair:
        start(node, f"tls: {{{files(public, 'web')}, peers: {{{files(private)}, ca: {private}/ca.crt}}}}")
    wait_until_healthy(pair)
    with fastkv.connect(pair.endpoints, tls=public / "ca.crt", timeout=60) as kv:
        assert kv.put("k", "v")


@pytest.mark.parametrize("auth", ["false", pytest.param("true", marks=pytest.mark.long)])
def test_a_certificate_of_another_cluster_is_named_everywhere(pair: Cluster, tmp_path: Path, auth: str) -> None:
    certs, name = tmp_path / "certs", f"test-{tmp_path.name}"
    authority = CertificateAuthority.create(certs, "ca", 90)
    authority.node("old", "*", [], 90)
    for node in pair:
        start(node, f"tls: {{{files(certs)}, ca: {certs}/ca.crt}}\nauth: {{enabled: {auth}}}")
    node, cause = pair.nodes["node-1"], f"names fastkv://old/*, not fastkv://{name}/node-"
    wait_for_problem(node, "TLS with node-2 failed: it rejected this node")
    assert not [problem for problem in node.health()["problems"] if cause not in problem]
    eventually(lambda: re.search(f"TLS with node-2.*{re.escape(cause)}", node.log_text()), what="the log")
    login = {"FASTKV_USER": "alice", "FASTKV_PASSWORD": "secret"}
    shell = Shell(tmp_path, {"FASTKV_ENDPOINTS": node.endpoint, "FASTKV_CA": f"{certs}/ca.crt", **login})
    shell.type(ACTIVATE)
    assert cause in shell.type("fastkv inspect status --timeout 10").stdout
    check = ("config", "check", "--config", str(node.config), "--node-id", "node-1")
    checked = run(*check)
    assert (checked.exit_code, cause in checked.stderr) == (2, True)

    (certs / "nodes.crt").unlink()
    authority.node(name, "*", [], 90)
    assert run(*check).exit_code == 0
    wait_until_healthy(pair)


def test_both_sides_report_an_untrusted_ca(pair: Cluster, tmp_path: Path) -> None:
    one, two = tmp_path / "one", tmp_path / "two"
    for directory in (one, two):
        CertificateAuthority.create(directory, directory.name, 90).node(f"test-{tmp_path.name}", "*", [], 90)
    (two / "ca.crt").write_bytes((two / "ca.crt").read_bytes() + (one / "ca.crt").read_bytes())
    for node, directory in zip(pair, (one, two), strict=True):
        start(node, f"tls: {{{files(directory)}, ca: {directory}/ca.crt}}")
    wait_for_problem(pair.nodes["node-1"], "certificate verification failed: ")
    wait_for_problem(pair.nodes["node-2"], "cannot verify this node's certificate")
    shutil.copy(two / "ca.crt", one / "ca.crt")
    wait_until_healthy(pair)


def test_both_sides_report_a_node_without_tls(pair: Cluster, tmp_path: Path) -> None:
    CertificateAuthority.create(tmp_path, "ca", 90).node(f"test-{tmp_path.name}", "*", [], 90)
    start(pair.nodes["node-1"], f"tls: {{{files(tmp_path)}, ca: {tmp_path}/ca.crt}}")
    start(pair.nodes["node-2"], "")
    wait_for_problem(pair.nodes["node-1"], "does not use TLS")
    wait_for_problem(pair.nodes["node-2"], "it requires TLS")


@pytest.mark.sample
def test_a_running_client_follows_a_new_ca_and_certificate(tmp_path: Path) -> None:
    with (
        running_secure_cluster(tmp_path, 1, auth=False, settings={"tls": {"verify_clients": True}}) as (node,),
        binary_client(node, CERTIFIED_ADMIN) as kv,
    ):
        kv.put("k", "v")
        node.stop()
        shutil.rmtree(certificates(node))
        tls_settings(tmp_path)
        node.start()
        assert kv.get("k").text == "v"


def test_a_secure_local_cluster_is_used_as_it_prints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    raft, http = free_ports(2)
    shell = Shell(tmp_path, {})
    shell.type(ACTIVATE)
    up = f"fastkv cluster up --secure --detach --nodes 1 --base-raft-port {raft} --base-http-port {http}"
    try:
        started = shell.type(up)
        assert started.returncode == 0, started.stderr
        commands = re.findall(r"\|   ((?:export|curl|fastkv put) .*)", started.stdout)
        assert '"hello"' in shell.type("\n".join(["set -e", *commands])).stdout
        assert (tmp_path / "data/cluster/certs/admin.password").stat().st_mode & 0o777 == 0o600
        shell.type("fastkv cluster stop")

        for _ in "with a marker", "as release 0.6 has left it":
            refused = shell.type(up.replace(" --secure", ""))
            assert (refused.returncode, "start with --secure" in refused.stderr) == (1, True)
            (tmp_path / "data/cluster/node-1/secured").unlink(missing_ok=True)

        for name, value in json.loads(shell.type(f"{up} --json").stdout)["environment"].items():
            assert f"export {name}={shlex.quote(value)}" in commands
            monkeypatch.setenv(name, value)
        with fastkv.connect(from_env=True, timeout=60) as kv:
            assert kv.get("greeting").text == "hello"
        with pytest.raises(fastkv.Unauthenticated, match="invalid user name"):
            fastkv.connect(from_env=True, user="admin", password="arguments come first", timeout=60)
        with pytest.raises(fastkv.Unauthenticated, match="requires TLS"):
            fastkv.connect(f"localhost:{raft}", timeout=60)
        shell.type("fastkv cluster stop")
        assert shell.type(up.replace("--secure", "--clean")).returncode == 0
        shell.type("fastkv cluster stop")
        assert shell.type(up.replace(" --secure", "")).returncode == 0, "the new data was never secured"
    finally:
        shell.type("fastkv cluster stop")


def test_three_secure_local_nodes_start(tmp_path: Path) -> None:
    ports = free_ports(6)
    nodes = {f"n{i}": {"raft": f"127.0.0.1:{ports[i]}", "http": f"127.0.0.1:{ports[i + 3]}"} for i in range(3)}
    (tmp_path / "three.yaml").write_text(json.dumps({"cluster": {"data_dir": "three", "nodes": nodes}}))
    shell = Shell(tmp_path, {})
    shell.type(ACTIVATE)
    try:
        started = shell.type("fastkv cluster up --secure --detach --json --config three.yaml")
        shell.environ.update(json.loads(started.stdout)["environment"])
        assert shell.type("fastkv put greeting hello --timeout 60").returncode == 0
    finally:
        shell.type("fastkv cluster stop --data-dir three")


def test_the_image_issues_and_renews_a_certificate_that_safari_accepts(tmp_path: Path) -> None:
    certs, real = tmp_path / "certs", tmp_path / "real"
    real.write_text(f'#!/bin/sh\n[ "$1" = serve ] || exec {shlex.quote(sys.executable)} -m fastkv "$@"\n')
    real.chmod(0o755)
    script = (ROOT / "deploy/docker/fastkv").read_text().replace("/usr/local/lib/fastkv/bin/fastkv", str(real))
    script = script.replace("/dev/shm", str(tmp_path))
    (tmp_path / "wrapper").write_text(script.replace("/var/lib/fastkv/certs", str(certs)))
    (tmp_path / "node.yaml").write_text(f"cluster: {{nodes: {{a: 'localhost:9001'}}}}\ntls: {{{files(certs)}}}")
    shell = Shell(tmp_path, {"KV_CONFIG": os.fspath(tmp_path / "node.yaml")})

    def start_container() -> tuple[int, list[str]]:
        done = shell.type("bash wrapper serve")
        assert (done.returncode, done.stderr) == (0, "")
        certificate = x509.load_pem_x509_certificate((certs / "nodes.crt").read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        validity = certificate.not_valid_after_utc - certificate.not_valid_before_utc
        return validity.days, names.get_values_for_type(x509.DNSName)

    assert start_container() == (820, ["localhost"])
    CertificateAuthority.open(certs).node("fastkv", "*", ["db1.example.com"], 3650)      # as earlier images did
    assert start_container() == (820, ["db1.example.com", "localhost"])
    CertificateAuthority.open(certs).node("fastkv", "*", [], 3650)
    (certs / "lock").unlink()
    assert start_container()[0] == 3650, "a certificate that the user provided is not changed"
