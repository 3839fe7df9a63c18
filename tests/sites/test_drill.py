"""The drill of docs/sites.md, as a reader types it."""

import os
import re
import signal
import sys
from contextlib import suppress

import pytest

from fastkv.chaos.local.ports import free_ports
from tests.e2e.shell import Shell, console_commands

pytestmark = pytest.mark.e2e


def test_the_drill_saves_the_lost_write(tmp_path):
    first, *others = console_commands("sites.md")
    assert first.startswith("./scripts/start-cluster.sh ")
    port = free_ports(12)[0]
    options = f"{first.partition(' ')[2]} --base-raft-port {port} --base-http-port {port + 6}"
    script = "\n".join([f"{sys.executable} -m fastkv cluster up {options}", *others])
    script = re.sub(r"localhost:900(\d)", lambda match: f"localhost:{port + int(match[1]) - 1}", script)
    script = re.sub(r"^(fastkv import .*?) +#.*", r"\1 || echo status $?", script, flags=re.MULTILINE)
    # A busy machine may start the nodes more slowly than the drill's pause allows for.
    ready = f'for n; do until curl -s localhost:$(({port + 5} + n))/livez > /dev/null; do sleep 0.1; done; done'
    try:
        done = Shell(tmp_path, {}).type("set -e\n" + script.replace("sleep 5", ready))
    finally:
        for lock in tmp_path.glob("data/sites/node-*/LOCK"):
            with suppress(ProcessLookupError, ValueError):
                os.kill(int(lock.read_text()), signal.SIGKILL)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "saved 3 keys" in done.stdout
    assert "status 1" in done.stdout
    assert "'order:3': the key was written after the promotion" in done.stderr
    assert re.findall(r"order:(\d)\W+(\w+)", done.stdout) == [
        ("1", "new"), ("1", "paid"), ("2", "paid"), ("3", "refunded"),
    ]  # fmt: skip
