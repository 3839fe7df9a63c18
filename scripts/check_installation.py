"""Smoke-test an installed fastkv: start a node, then write, read and run a Lua script.

python scripts/check_installation.py     use the installation's Python; cibuildwheel runs it for every wheel
"""

import os
import socket
import subprocess
import sys
import tempfile

import fastkv
from fastkv import compiled
from fastkv.chaos.local.ports import free_ports

TIMEOUT_S = 120


def main() -> None:
    """Raise AssertionError unless the installation works."""
    assert compiled.IN_USE, f"the mypyc library is missing beside {fastkv.__file__}"
    http, port = free_ports(2)
    environ = {**os.environ, "KV_HTTP_PORT": str(http), "KV_RAFT_PORT": str(port)}
    with tempfile.TemporaryDirectory() as directory:
        node = subprocess.Popen([sys.executable, "-m", "fastkv", "serve"], cwd=directory, env=environ)
        try:
            with fastkv.connect(f"127.0.0.1:{port}", timeout=TIMEOUT_S) as kv:
                kv.put("greeting", "hello")
                assert kv.get("greeting").value == b"hello"
            with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as redis:
                redis.sendall(b"EVAL \"return #redis.call('get', KEYS[1])\" 1 greeting\r\n")
                reply = redis.makefile("rb").readline()
                assert reply == b":5\r\n", reply
        finally:
            node.terminate()
            status = node.wait(TIMEOUT_S)
    assert status == 0, f"the node exited with status {status}"
    print(f"fastkv {fastkv.__version__} serves from {os.path.dirname(fastkv.__file__)}")


if __name__ == "__main__":
    main()
