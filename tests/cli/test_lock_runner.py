"""Races between a command and the loop that supervises it."""

import os
import subprocess
from types import SimpleNamespace

from fastkv.cli.lock_runner import run_while_held


def test_a_command_that_exits_just_after_a_poll_keeps_its_status(monkeypatch):
    wait = subprocess.Popen.wait

    def time_out_once(child, timeout):
        monkeypatch.setattr(subprocess.Popen, "wait", wait)
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        raise subprocess.TimeoutExpired(child.args, timeout)

    monkeypatch.setattr(subprocess.Popen, "wait", time_out_once)
    assert run_while_held(SimpleNamespace(left=10.0), 10.0, ["sh", "-c", "exit 7"], {}) == (7, False)
