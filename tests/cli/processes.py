"""Runs `fastkv` in a subprocess, and finds the nodes that it has started."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent


def fastkv(endpoints: str, *arguments: str, stdin: bytes | None = None) -> tuple[int, bytes, str]:
    """Exit status, output and errors of one command."""
    result = subprocess.run(
        [sys.executable, "-m", "fastkv", *arguments],
        cwd=ROOT,
        env={**os.environ, **({"FASTKV_ENDPOINTS": endpoints} if endpoints else {})},
        input=stdin,
        capture_output=True,
        timeout=60,
        check=False,
    )
    return result.returncode, result.stdout, result.stderr.decode()


READS_ALL = "-dac_override,-dac_read_search"
CLOSED_TO_ROOT = ("setpriv", f"--bounding-set={READS_ALL}", f"--inh-caps={READS_ALL}")
"""Runs a command for which permissions count even where root starts it."""


def pids(supervisor: int) -> dict[str, int]:
    """The nodes' process ids: the supervisor's children, as the kernel has them."""
    found = {}
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            parent = int((entry / "stat").read_text().rpartition(")")[2].split()[1])
            words = (entry / "cmdline").read_text().split("\0")
        except (FileNotFoundError, ProcessLookupError):
            continue  # it has ended since it was listed
        if parent == supervisor and "--node-id" in words:
            found[words[words.index("--node-id") + 1]] = int(entry.name)
    return found
