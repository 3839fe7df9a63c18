"""An operator at a terminal settles a conflict of promotions by following the commands' advice."""

import json
import os
import pty
import subprocess
import sys
from contextlib import closing

import pytest

from fastkv.cli.output import Exit
from fastkv.codec import Opcode, Status
from tests.faults.clocks import COMPILER, Clocks, compile_shim
from tests.framework.clients import binary_client, raw_client
from tests.framework.cluster import eventually
from tests.sites.two_sites import is_superseded, kill, replicate, start, two_sites

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(COMPILER is None, reason="there is no C compiler (cc)")]


def answer(text, node, *arguments):
    """Run a command at a terminal, type an answer, and return its exit status."""
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, f"{text}\n".encode())
        command = [sys.executable, "-m", "fastkv", *map(str, arguments), "--endpoints", node.endpoint]
        done = subprocess.run(command, stdin=terminal, capture_output=True, text=True, timeout=120, check=False)
    finally:
        os.close(keyboard), os.close(terminal)
    assert "[y/N]" in done.stdout, done
    return done.returncode


def write(node, key):
    with binary_client(node) as kv:
        kv.put(key, "kept")


def test_the_advice_in_a_conflict_loses_nothing(tmp_path):
    file = tmp_path / "lost.rdb"
    with closing(Clocks(compile_shim(tmp_path), tmp_path / "clocks")) as ahead, two_sites(tmp_path / "s", 1) as sites:
        (a,), (b,) = sites.a, sites.b
        eventually(lambda: b.status()["protocol_version"] >= 12, what="the version")
        replicate(b)
        kill(sites.cluster)
        ahead.set_wall(3600)
        b.environment |= ahead.environment
        start([b])
        sites.promote("b")
        write(b, "in-b")
        kill([b])
        start([a])
        sites.promote("a")
        write(a, "in-a")
        start([b])

        eventually(lambda: is_superseded(a) and a.status()["site"]["lost_after_revision"] is not None)
        status = sites.attempt([b], "site", "status")
        assert (status.exit_code, "rejoin" in status.stderr) == (Exit.FAILED, False), status.output
        assert "Choose the site that continues" in status.stderr
        assert "conflict" in sites.refusal([a], "site", "rejoin", "a", "--yes", "--save", file, "--timeout", 5)
        with raw_client(a) as client:
            request = {"do": "site_rejoin", "last_index": a.status()["site"]["last_index"]}
            assert client.ask(Opcode.ADMIN, json.dumps(request).encode()).code == Status.CHANGE_REFUSED

        assert (answer("n", a, "site", "promote", "a"), is_superseded(a)) == (Exit.FAILED, True)
        assert answer("y", a, "site", "promote", "a") == Exit.DONE
        eventually(lambda: "`fastkv site rejoin b`" in sites.attempt([a], "site", "status").stderr, what="the advice")
        rejoin = "site", "rejoin", "b", "--save", file
        assert (answer("n", b, *rejoin), is_superseded(b), file.exists()) == (Exit.FAILED, True, False)
        assert answer("y", b, *rejoin) == Exit.DONE
        sites.run([a], "import", file)
        assert [b.get(key)[1]["value"] for key in ("in-a", "in-b")] == ["kept", "kept"]
