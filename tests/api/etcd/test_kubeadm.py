"""kubeadm accepts three nodes as its external etcd, and the API server that it configures runs on them."""

import os
import subprocess

import pytest
import yaml

from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.etcd.kubernetes import START_TIMEOUT_S, program
from tests.framework.clients import tls_files
from tests.framework.cluster import eventually
from tests.framework.security import CERTIFIED_ADMIN, running_secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs(program("kubeadm"))]

UNUSED_ADDRESS = "192.0.2.1"
"""kubeadm refuses to advertise a loopback address. Nothing connects to this one."""


def run(name, *arguments, **environment):
    command, environment["PATH"] = [program(name), *map(str, arguments)], os.environ["PATH"]
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def write_config(directory, nodes, port):
    version = run("kubeadm", "version", "-o", "short").stdout.strip()     # otherwise it asks the internet
    files = zip(("caFile", "certFile", "keyFile"), tls_files(nodes[0], CERTIFIED_ADMIN), strict=True)
    etcd = dict(files, endpoints=[node.etcd_url for node in nodes])
    arguments = {"bind-address": HOST, "endpoint-reconciler-type": "none"}
    node = {"name": "localhost", "criSocket": f"unix://{directory}/none.sock", "imagePullPolicy": "Never"}
    common = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    (directory / "kubeadm.yaml").write_text(yaml.safe_dump_all([
        common | {
            "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": UNUSED_ADDRESS, "bindPort": port},
            "nodeRegistration": node,
        },
        common | {
            "kind": "ClusterConfiguration", "kubernetesVersion": version, "certificatesDir": str(directory / "pki"),
            "controlPlaneEndpoint": f"{HOST}:{port}", "etcd": {"external": etcd},
            "apiServer": {"extraArgs": [{"name": name, "value": value} for name, value in arguments.items()]},
        },
    ]))  # fmt: skip
    return directory / "kubeadm.yaml"


@pytest.mark.sample
def test_the_preflight_checks_and_the_control_plane_phases(tmp_path):
    def phase(*arguments, **environment):
        done = run("kubeadm", "init", "phase", *arguments, "--config", config, **environment)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def kubectl(*arguments):
        return run("kubectl", kubeconfig, f"--cache-dir={tmp_path}/cache", *arguments)

    def is_ready():     # until then, the API server exits if one of its own writes loses the connection
        return not any(kubectl("get", *what).returncode for what in (["--raw=/readyz"], ["namespace", "kube-public"]))

    kubeconfig = f"--kubeconfig={tmp_path}/super-admin.conf"
    with running_secure_cluster(tmp_path, auth=False, etcd=True, settings={"tls": {"verify_clients": True}}) as cluster:
        nodes = list(cluster)
        config = write_config(tmp_path, nodes, *free_ports(1))

        # This host has no container runtime. An ignored check still runs, and warns under its name if it fails.
        dry_run = {"KUBEADM_INIT_DRYRUN_DIR": str(tmp_path)}
        preflight = phase("preflight", "--v=1", "--ignore-preflight-errors=all", "--dry-run", **dry_run)
        assert "validating the external etcd version" in preflight
        assert "ExternalEtcd" not in preflight

        phase("certs", "all")
        phase("kubeconfig", "super-admin", f"--kubeconfig-dir={tmp_path}")
        phase("control-plane", "all", "--dry-run", **dry_run)       # otherwise it writes to /etc
        (manifest,) = tmp_path.rglob("kube-apiserver.yaml")
        name, *flags = yaml.safe_load(manifest.read_text())["spec"]["containers"][0]["command"]
        with subprocess.Popen([program(name), *flags], env={}) as apiserver:
            try:
                eventually(is_ready, within_s=START_TIMEOUT_S, what="the API server")
                phase("upload-config", "kubeadm", kubeconfig)
                for node in nodes[1:]:
                    node.kill()
                    node.start()
                cluster.wait_until_ready()
                phase("bootstrap-token", kubeconfig)
                assert node.etcd_url in kubectl("get", "-n", "kube-system", "cm/kubeadm-config", "-o", "yaml").stdout
            finally:
                apiserver.kill()
        assert node.get("%2Fregistry/configmaps/kube-public/cluster-info")[0] == 200
