"""A network namespace for clients, from which only mapped ports lead to the nodes. It needs root and HAProxy."""

import asyncio
import ctypes
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from fastkv.chaos.injection.namespaces import CLONE_NEWNET
from fastkv.chaos.local.ports import HOST, free_ports

HAPROXY = "/usr/sbin/haproxy"


class Outside(ExitStack):
    """One thread is in the namespace, with the threads and processes that it starts."""

    def __init__(self, directory):
        super().__init__()
        self._directory, self._mappings = directory, {}
        self._thread = self.enter_context(ThreadPoolExecutor(1))
        if self.call(ctypes.CDLL(None).unshare, CLONE_NEWNET):
            self.close()
            pytest.skip("only root can create a network namespace")
        self.call(subprocess.check_call, ["ip", "link", "set", "lo", "up"])

    def call(self, function, *arguments, **options):
        return self._thread.submit(function, *arguments, **options).result()

    def wait(self, coroutine):
        return self.call(asyncio.run, coroutine)

    def map(self, *ports):
        """Return an address in the namespace that leads to these ports in turn, once `open` is called."""
        (port,) = free_ports(1)       # so that it is not also a node's own address
        self._mappings[self.enter_context(self.call(socket.create_server, (HOST, port)))] = ports
        return f"{HOST}:{port}"

    def open(self):
        lines = ["defaults", "mode tcp", "option redispatch 1", "timeout connect 1s", "retries 1"]
        lines += ["timeout client 1h", "timeout server 1h"]
        for listener, ports in self._mappings.items():
            lines += [f"listen l{listener.fileno()}", f"bind fd@{listener.fileno()}", "balance roundrobin"]
            lines += [f"server s{port} {HOST}:{port}" for port in ports]
        (config := self._directory / "haproxy.cfg").write_text("\n".join([*lines, ""]))
        descriptors = [listener.fileno() for listener in self._mappings]
        self.callback(self.enter_context(subprocess.Popen([HAPROXY, "-db", "-f", config], pass_fds=descriptors)).kill)

    def attempt(self, *arguments, environment):
        command = [sys.executable, "-m", "fastkv", *map(str, arguments)]
        return self.call(subprocess.run, command, env=os.environ | environment, capture_output=True, text=True)

    def run(self, *arguments, environment):
        """Run `fastkv`, which must succeed, and return its output."""
        result = self.attempt(*arguments, environment=environment)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout
