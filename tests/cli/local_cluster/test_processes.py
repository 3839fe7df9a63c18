"""Stopping processes that another command has started."""

import os
import signal
import subprocess

from fastkv.cli.local_cluster.processes import ProcessRecord, stop_all


def test_processes_are_stopped_by_a_python_without_pidfd_functions(monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    with subprocess.Popen(["true"]) as finished:
        gone = ProcessRecord.of(finished.pid)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as running:
        outcome = stop_all({"running": ProcessRecord.of(running.pid), "gone": gone}, deadline_s=60)
    assert outcome == {"running": "stopped", "gone": "not running"}
    assert running.returncode == -signal.SIGTERM
