"""Start a Kubernetes API server on three fastkv nodes. Ctrl-C stops them and deletes their data."""

import contextlib
import json
import os
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

try:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    from fastkv.testing import TemporaryCluster
except ModuleNotFoundError as error:
    sys.exit(f"{error.name} is not installed: run `pip install .` in the repository, or activate its .venv")

HOST = "127.0.0.1"
START_TIMEOUT_S = 180


def find(program: str) -> str:
    """Return the path of a Kubernetes program, or exit."""
    directory = os.environ.get("FASTKV_KUBERNETES_BIN") or None
    return shutil.which(program, path=directory) or sys.exit(
        f"{program} not found in {directory or 'PATH'}. Install Kubernetes 1.34, for example with\n"
        "  micromamba create -p ~/kubernetes -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34\n"
        "  export FASTKV_KUBERNETES_BIN=~/kubernetes/bin"
    )


def configure(directory: Path) -> list[str]:
    """Write the credentials and a kubeconfig, and return the API server's flags that do not concern the store."""
    with socket.create_server((HOST, 0)) as unused:
        port = unused.getsockname()[1]
    url, token, key = f"https://{HOST}:{port}", secrets.token_hex(16), directory / "service-accounts.key"
    key.write_bytes(ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    ))  # fmt: skip
    (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    (directory / "kubeconfig").write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "fastkv",
        "clusters": [{"name": "fastkv", "cluster": {"server": url, "certificate-authority": "apiserver.crt"}}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "fastkv", "context": {"cluster": "fastkv", "user": "admin"}}],
    }))  # fmt: skip
    return [
        f"--bind-address={HOST}", f"--advertise-address={HOST}", f"--secure-port={port}",
        "--endpoint-reconciler-type=none",      # the others reject a loopback address
        f"--cert-dir={directory}",              # for a self-signed certificate
        f"--token-auth-file={directory / 'tokens.csv'}", "--authorization-mode=RBAC",
        f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
        f"--service-account-issuer={url}", "--service-cluster-ip-range=10.0.0.0/24",
        "--disable-admission-plugins=ServiceAccount",       # no controller creates the default accounts
    ]  # fmt: skip


def main() -> None:
    """Run until interrupted, or exit with the end of the API server's log if it fails."""
    apiserver, kubectl = find("kube-apiserver"), find("kubectl")
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kubernetes-")))
        print("Starting three fastkv nodes and kube-apiserver...", flush=True)
        cluster = stack.enter_context(TemporaryCluster(3, etcd=True))
        store = ",".join(node.etcd_url for node in cluster.nodes)
        log = directory / "apiserver.log"
        with log.open("wb") as output:
            command = [apiserver, f"--etcd-servers={store}", *configure(directory)]
            server = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
        stack.callback(server.kill)

        def failure(what: str) -> SystemExit:
            tail = log.read_text(errors="replace").splitlines()[-10:]
            return SystemExit("\n".join([f"kube-apiserver {what}. The end of its log:", *tail]))

        client = [kubectl, f"--kubeconfig={directory / 'kubeconfig'}"]
        deadline = time.monotonic() + START_TIMEOUT_S
        for path in ("/readyz", "/api/v1/namespaces/default"):
            probe = [*client, "--request-timeout=10s", "get", "--raw", path]
            while subprocess.run(probe, capture_output=True).returncode:
                if server.poll() is not None or time.monotonic() > deadline:
                    raise failure("did not start")
                time.sleep(1)

        print("Ready. In another terminal:\n")
        print(f"  {shlex.join(client)} create configmap greeting --from-literal=text=hello")
        print(f"  {shlex.join(client)} get configmaps\n")
        print(f"The store is at {store}. Press Ctrl-C to stop.", flush=True)
        raise failure(f"exited with status {server.wait()}")


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        main()
