"""A Kubernetes control plane on 127.0.0.1, without a kubelet, and a small client of its API.

The programs are in the directory FASTKV_KUBERNETES_BIN, which scripts/test.sh sets, or else on PATH.
"""

import contextlib
import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self
from urllib.parse import urlencode

import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.net.ca import CA_CERT, CertificateAuthority
from tests.framework.cluster import eventually

START_TIMEOUT_S = 180
REQUEST_TIMEOUT_S = 90
POLL_S = 0.1
LOG_TAIL_LINES = 20


def program(name: str) -> str:
    """Return the command that runs a Kubernetes program."""
    return os.path.join(os.environ.get("FASTKV_KUBERNETES_BIN", ""), name)


needs_kubernetes = pytest.mark.needs(program("kube-apiserver"))


class EtcdTls(NamedTuple):
    """The files for mutual TLS with the store."""

    ca: Path
    certificate: Path
    key: Path


class ApiError(Exception):
    """The API server answered with an error. `body` is usually a Status object."""

    def __init__(self, status: int, body: Any) -> None:
        super().__init__(f"HTTP {status}: {body}")
        self.status, self.body = status, body


class Api:
    """An administrator's client. Keyword arguments are query parameters. Methods raise ApiError or OSError."""

    def __init__(self, port: int, ca: Path, token: str) -> None:
        self._port, self._token = port, token
        self._tls = ssl.create_default_context(cafile=ca)

    def get(self, path: str, **query: object) -> Any:
        return self.request("GET", path, **query)

    def create(self, collection: str, item: dict[str, Any], **query: object) -> Any:
        return self.request("POST", collection, item, **query)

    def update(self, path: str, item: dict[str, Any], **query: object) -> Any:
        return self.request("PUT", path, item, **query)

    def patch(self, path: str, changes: dict[str, Any], **query: object) -> Any:
        return self.request("PATCH", path, changes, **query)

    def delete(self, path: str, **query: object) -> Any:
        return self.request("DELETE", path, **query)

    def request(self, method: str, path: str, body: Any = None, **query: object) -> Any:
        """Return the response's body: parsed if it is JSON, and otherwise as text."""
        with self._send(method, path, body, query) as response:
            return _read(response)

    @contextlib.contextmanager
    def watch(self, collection: str, **query: object) -> Iterator[Iterator[dict[str, Any]]]:
        """Start a watch, and yield an iterator of its events."""
        with self._send("GET", collection, None, {**query, "watch": "true"}) as response:
            yield map(json.loads, response)

    @contextlib.contextmanager
    def _send(self, method: str, path: str, body: Any, query: dict[str, object]) -> Iterator[http.client.HTTPResponse]:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": content_type}
        connection = http.client.HTTPSConnection(HOST, self._port, timeout=REQUEST_TIMEOUT_S, context=self._tls)
        with contextlib.closing(connection):
            target = f"{path}?{urlencode(query)}" if query else path
            connection.request(method, target, None if body is None else json.dumps(body), headers)
            with connection.getresponse() as response:
                if response.status >= 300:
                    raise ApiError(response.status, _read(response))
                yield response


def _read(response: http.client.HTTPResponse) -> Any:
    text = response.read().decode()
    return json.loads(text) if response.headers.get_content_type() == "application/json" else text


class Kubernetes:
    """A context manager that kills the programs on exit. Their logs are `NAME.log` in the directory.

    The port and the credentials stay the same if the API server is started again, even on another store.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        (self._port,) = free_ports(1)
        authority = CertificateAuthority.create(directory, "kubernetes", 2)
        self._certificate = authority.node("kubernetes", "apiserver", [HOST], 2)
        self._signing_key = authority.client("service-accounts", 2).with_suffix(".key")
        token = secrets.token_hex(16)
        (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        self.api = Api(self._port, directory / CA_CERT, token)
        cluster = {"server": f"https://{HOST}:{self._port}", "certificate-authority": str(directory / CA_CERT)}
        self.kubeconfig = directory / "kubeconfig"
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        }))  # fmt: skip

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        for name in list(self.processes):
            self.kill(name)

    def start_apiserver(self, etcd_urls: Sequence[str], *flags: str, tls: EtcdTls | None = None) -> None:
        """Start kube-apiserver as `apiserver`, and wait until it is ready. `flags` override the defaults."""
        if tls is not None:
            flags += (f"--etcd-cafile={tls.ca}", f"--etcd-certfile={tls.certificate}", f"--etcd-keyfile={tls.key}")
        self._start(
            "apiserver", "kube-apiserver", f"--etcd-servers={','.join(etcd_urls)}",
            f"--bind-address={HOST}", f"--advertise-address={HOST}", f"--secure-port={self._port}",
            "--endpoint-reconciler-type=none",      # the others reject a loopback address
            f"--tls-cert-file={self._certificate}", f"--tls-private-key-file={self._certificate.with_suffix('.key')}",
            f"--token-auth-file={self.directory / 'tokens.csv'}", "--authorization-mode=AlwaysAllow",
            f"--service-account-key-file={self._signing_key.with_suffix('.crt')}",
            f"--service-account-signing-key-file={self._signing_key}",
            f"--service-account-issuer=https://{HOST}:{self._port}", "--service-cluster-ip-range=10.0.0.0/24",
            "--disable-admission-plugins=ServiceAccount", *flags,
        )  # fmt: skip
        try:
            eventually(self._is_ready, within_s=START_TIMEOUT_S, what="kube-apiserver to be ready")
        except AssertionError as error:
            error.add_note("\n".join(self.log("apiserver").splitlines()[-LOG_TAIL_LINES:]))
            raise

    def start_controller_manager(self, *flags: str, name: str = "controller-manager") -> None:
        """Start kube-controller-manager, which listens on no port. Does not wait for it."""
        self._start(
            name, "kube-controller-manager", f"--kubeconfig={self.kubeconfig}", f"--bind-address={HOST}",
            "--secure-port=0", f"--service-account-private-key-file={self._signing_key}",
            f"--root-ca-file={self.directory / CA_CERT}", f"--flex-volume-plugin-dir={self.directory / 'plugins'}",
            *flags,
        )  # fmt: skip

    def start_scheduler(self) -> None:
        """Start kube-scheduler, which listens on no port. Does not wait for it."""
        access = f"--kubeconfig={self.kubeconfig}"
        self._start("scheduler", "kube-scheduler", access, "--secure-port=0", "--leader-elect=false")

    def kill(self, name: str) -> None:
        """Kill a program and wait for it to exit."""
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def log(self, name: str) -> str:
        """Return the output of all runs of a program."""
        return (self.directory / f"{name}.log").read_text(errors="replace")

    def _start(self, name: str, command: str, *flags: str) -> None:
        assert name not in self.processes, f"{name} is already running"
        environment = {"PATH": os.environ["PATH"]}      # no proxy, and no settings of a real cluster
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                [program(command), *flags], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment
            )

    def _is_ready(self) -> bool:
        assert self.processes["apiserver"].poll() is None, "kube-apiserver exited"
        try:
            self.api.get("/readyz")
            self.api.get("/api/v1/namespaces/default")      # created in the background
        except (ApiError, OSError):
            time.sleep(POLL_S)      # each probe costs a TLS handshake and reads of the store
            return False
        return True
