"""`server.host: "::"` is every address of the machine, of either kind."""

import errno
import shlex
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from fastkv.config import bind_addresses

NAMESPACE = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
"""A network of its own, since the node listens on all there is."""
TRIED = subprocess.run(shlex.join([*NAMESPACE, "true"]), shell=True, capture_output=True, text=True, check=False)

CONNECT = """
import socket, subprocess, sys
node = subprocess.Popen([sys.executable, "-m", "fastkv", "serve", "--config", sys.argv[1]], stderr=subprocess.PIPE)
try:
    expected = b"serves the binary protocol on [::]:9001 and HTTP on [::]:8081"
    assert any(expected in line for line in node.stderr), "it has ended"
    for address in ("127.0.0.1", "::1"):
        for port in (9001, 8081):
            socket.create_connection((address, port), timeout=30).close()
finally:
    node.kill()
    node.wait()
"""


@pytest.mark.integration
@pytest.mark.skipif(TRIED.returncode != 0, reason=f"no network namespace can be made here: {TRIED.stderr.strip()}")
def test_two_colons_are_every_address(tmp_path: Path) -> None:
    config = tmp_path / "c.yaml"
    config.write_text(f"{{server: {{host: '[::]'}}, security: {{insecure: yes}}, cluster: {{data_dir: '{tmp_path}'}}}}")
    subprocess.run([*NAMESPACE, sys.executable, "-c", CONNECT, config], check=True, timeout=60)


def test_a_kernel_without_ipv6_listens_on_ipv4() -> None:
    with mock.patch("socket.socket", side_effect=OSError(errno.EAFNOSUPPORT, "Address family not supported")):
        assert bind_addresses("::") == ["0.0.0.0"]
