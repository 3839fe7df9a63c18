"""Nodes with TLS and an etcd port, and calls with logins."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import sys
from types import SimpleNamespace

import grpc
import yaml

from fastkv.api.etcd import auth
from fastkv.chaos.ports import HOST, free_ports
from fastkv.net.ca import CertificateAuthority
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.conftest import SETTINGS
from tests.framework.cluster import eventually

APISERVER = "kube-apiserver-etcd-client"
PASSWORD = "pass.word"


@contextlib.contextmanager
def secure_nodes(directory, count, *, tls=(), **settings):
    """Run nodes with TLS, and yield their ports and certificates."""
    authority = CertificateAuthority.create(directory, "test", 30)
    cert = authority.node("secure", "*", [HOST], 30)
    authority.client(APISERVER, 30)
    ports = {f"node-{number}": free_ports(3) for number in range(count)}
    nodes = {name: {"raft": f"{HOST}:{raft}", "http": f"{HOST}:{http}"} for name, (raft, http, _) in ports.items()}
    files = {"ca": str(directory / "ca.crt"), "cert": str(cert), "key": str(cert.with_suffix(".key"))}
    cluster = {"name": "secure", "bootstrap_id": "node-0", "data_dir": str(directory / "data"), "nodes": nodes}
    content = {**SETTINGS, "storage": {"segment_bytes": 1 << 20}, "cluster": cluster, "tls": files | dict(tls)}
    (directory / "cluster.yaml").write_text(yaml.safe_dump(content | settings))
    processes = []
    with contextlib.ExitStack() as stack:

        def start(number):
            name = f"node-{number}"
            options = ["--config", directory / "cluster.yaml", "--node-id", name, "--etcd-port", str(ports[name][2])]
            process = stack.enter_context(subprocess.Popen([sys.executable, "-m", "fastkv", "serve", *options]))
            stack.callback(process.kill)
            return process

        def restart(*numbers):
            for number in numbers:
                processes[number].kill()
                processes[number].wait()
            for number in numbers:
                processes[number] = start(number)
            for number in numbers:
                wait_for_port(running.ports[number][2])

        processes += map(start, range(count))
        running = SimpleNamespace(
            directory=directory, authority=authority, ca=files["ca"], ports=list(ports.values()), processes=processes,
            urls=[f"https://{HOST}:{each[2]}" for each in ports.values()], restart=restart,
        )  # fmt: skip
        for _, _, port in running.ports:
            wait_for_port(port)
        yield running


def wait_for_port(port):
    eventually(lambda: is_listening(port), within_s=TIMEOUT_S, what=f"port {port}")


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def connect(nodes, number=0, certificate=None):
    names = ["ca.crt", *([f"{certificate}.key", f"{certificate}.crt"] if certificate else [])]
    credentials = grpc.ssl_channel_credentials(*((nodes.directory / name).read_bytes() for name in names))
    return EtcdClient(nodes.urls[number], credentials)


def error_of(client, method, token=None, **fields):
    """Make a call, and return its error or None. Like etcd's clients, retry if it crosses a change of permissions."""
    for _ in range(10):
        try:
            client.call(method, [("token", token)] if token else (), **fields)
        except grpc.RpcError as error:
            if error.details() != auth.OLD_REVISION.text:
                return error.code().value[0], error.details()
        else:
            return None
    return auth.OLD_REVISION


def log_in(client, name, password=PASSWORD):
    return client.call("Auth/Authenticate", name=name, password=password).token
