"""kubeadm accepts three nodes as its external etcd, and the API server that it configures runs on them."""

from __future__ import annotations

import contextlib
import os
import subprocess

import pytest
import yaml

from fastkv.chaos.ports import HOST, free_ports
from tests.e2e.cluster import eventually
from tests.etcd.client import TIMEOUT_S
from tests.etcd.kubernetes import program
from tests.etcd.secure import APISERVER, connect, error_of, secure_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.needs(program("kubeadm"))]

UNUSED_ADDRESS = "192.0.2.1"
"""kubeadm refuses to advertise a loopback address. Nothing connects to this one."""
HOST_CHECKS = "IsPrivilegedUser,NumCPU,Mem,Swap,SystemVerification,CRI,ContainerRuntimeVersion,ImagePull,KubeletVersion"


def run(*command):
    environment = {"PATH": f"{os.path.dirname(program('kubeadm'))}:{os.environ['PATH']}"}
    return subprocess.run(list(map(str, command)), env=environment, capture_output=True, text=True, check=False)


def write_config(directory, nodes, port):
    version = run(program("kubeadm"), "version", "-o", "short").stdout.strip()     # otherwise it asks the internet
    etcd = {
        "endpoints": nodes.urls, "caFile": nodes.ca,
        "certFile": f"{nodes.directory}/{APISERVER}.crt", "keyFile": f"{nodes.directory}/{APISERVER}.key",
    }  # fmt: skip
    arguments = {"bind-address": HOST, "endpoint-reconciler-type": "none"}
    common = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    (directory / "kubeadm.yaml").write_text(yaml.safe_dump_all([
        common | {
            "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": UNUSED_ADDRESS, "bindPort": port},
            "nodeRegistration": {"name": "test", "criSocket": f"unix://{directory}/none.sock", "imagePullPolicy": "Never"},
        },
        common | {
            "kind": "ClusterConfiguration", "kubernetesVersion": version, "certificatesDir": str(directory / "pki"),
            "controlPlaneEndpoint": f"{HOST}:{port}", "etcd": {"external": etcd},
            "apiServer": {"extraArgs": [{"name": name, "value": value} for name, value in arguments.items()]},
        },
    ]))  # fmt: skip
    return directory / "kubeadm.yaml"


def test_the_preflight_checks_and_the_control_plane_phases(tmp_path):
    with secure_nodes(tmp_path, 3, tls={"verify_clients": True}) as nodes, contextlib.ExitStack() as cleanup:
        with connect(nodes, certificate=APISERVER) as client:
            eventually(lambda: not error_of(client, "KV/Range", key=b"k"), within_s=TIMEOUT_S, what="a leader")
        config = write_config(tmp_path, nodes, *free_ports(1))

        def phase(*arguments):
            return run(program("kubeadm"), "init", "phase", *arguments, "--config", config)

        preflight = phase("preflight", "--v=1", f"--ignore-preflight-errors={HOST_CHECKS}")
        print(preflight.stdout, preflight.stderr)
