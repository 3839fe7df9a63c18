"""SIGHUP stops what a terminal may send it to, and neither a daemon nor what nohup has started."""

import os
import pty
import subprocess
import sys

import pytest

ASK = (
    "from fastkv.server.process.signals import *; ignore_sighup_without_terminal(); "
    "print(*(one.name for one in stop_signals()))"
)


@pytest.mark.parametrize(
    ("at_the_start", "has_terminal", "stops_at"),
    [
        ("--default-signal=HUP", True, "SIGTERM SIGINT SIGHUP"),
        ("--default-signal=HUP", False, "SIGTERM SIGINT"),
        ("--ignore-signal=HUP", True, "SIGTERM SIGINT"),
    ],
    ids=["terminal", "daemon", "nohup"],
)
@pytest.mark.needs("setsid")
def test_which_signals_stop_a_process(at_the_start: str, has_terminal: bool, stops_at: str) -> None:
    terminal, other_end = pty.openpty()
    # Whoever begins a session gets the first terminal that it opens.
    opens = f'exec "$@" <{os.ttyname(other_end) if has_terminal else os.devnull}'
    command = ["env", at_the_start, "setsid", "--wait", "sh", "-c", opens, "sh", sys.executable, "-c", ASK]
    said = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout
    os.close(other_end)
    os.close(terminal)
    assert said.strip() == stops_at
