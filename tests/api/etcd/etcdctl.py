"""Runs the real etcdctl."""

import json
import os
import queue
import shlex
import signal
import subprocess
import threading

from tests.api.etcd.client import TIMEOUT_S
from tests.framework.cluster import eventually


class Background:
    """A command that keeps running, such as `watch`."""

    def __init__(self, process):
        self._process = process
        self._lines = queue.SimpleQueue()
        self.reader = threading.Thread(target=self._read)
        self.reader.start()

    def _read(self):
        for line in self._process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put("(exited)")

    def lines(self, count):
        return [self._lines.get(timeout=TIMEOUT_S) for _ in range(count)]

    def interrupt(self):
        self._process.send_signal(signal.SIGINT)
        assert self._process.wait(TIMEOUT_S) == 0


class Etcdctl:
    """Runs etcdctl with the given nodes or URLs as its endpoints."""

    def __init__(self, nodes, cleanup=None, *flags):
        endpoints = ",".join(getattr(node, "etcd_url", node) for node in nodes)
        timeouts = [f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s"]
        self._command = ["etcdctl", f"--endpoints={endpoints}", *timeouts, *flags]
        self._options = {"env": {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}, "text": True}
        self._cleanup = cleanup

    def run(self, arguments, stdin="", timeout_s=TIMEOUT_S):
        command = [*self._command, *shlex.split(arguments)]
        return subprocess.run(
            command, input=stdin, capture_output=True, timeout=timeout_s, check=False, **self._options
        )

    def __call__(self, arguments, stdin=""):
        """Return the words that a successful command prints."""
        result = self.run(arguments, stdin)
        assert result.returncode == 0, result.stderr
        return result.stdout.split()

    def json(self, arguments):
        return json.loads(" ".join(self(f"--write-out=json {arguments}")))

    def error(self, arguments):
        result = self.run(arguments)
        assert result.returncode != 0, result.stdout
        return result.stderr

    def start(self, arguments):
        process = subprocess.Popen([*self._command, *shlex.split(arguments)], stdout=subprocess.PIPE, **self._options)
        self._cleanup.enter_context(process)
        background = Background(process)
        self._cleanup.callback(background.reader.join)
        self._cleanup.callback(process.kill)
        return background

    def wait_for_keys(self, prefix, count):
        def probe():
            return len(self(f"get --prefix --keys-only {prefix}")) == count or None

        eventually(probe, within_s=TIMEOUT_S, what=f"{count} keys under {prefix}")
