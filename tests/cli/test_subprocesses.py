"""A command that fastkv runs does not outlive it."""

import signal
import subprocess

from fastkv.cli.subprocesses import run, until_stopped


def test_a_signal_during_the_start_of_a_command_terminates_it(monkeypatch):
    children, start = [], subprocess.Popen

    def start_and_signal(*arguments, **options):
        children.append(start(*arguments, **options))
        signal.raise_signal(signal.SIGTERM)
        return children[0]

    monkeypatch.setattr(subprocess, "Popen", start_and_signal)
    with until_stopped():
        run(["sleep", "600"], {}, b"")
    status = children[0].returncode
    children[0].kill()
    assert status == -signal.SIGTERM
