"""Runs a command with a heap that is smaller than its data, and with a terminal for its progress."""

import errno
import os
import pty
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

MIB = 1 << 20
HEAP_BYTES = 224 * MIB
"""Counts what is reserved, even if untouched: thread stacks, and two or three memtable chunks of 32 MiB. Not files."""
DATA_MIB = 256
SIZES = {"memtable_bytes": 4 * MIB, "segment_bytes": 8 * MIB, "lmdb_map_bytes": 16 * MIB}
"""Storage settings under which the data fills the memtable many times, and outgrows the store's map."""


def run_limited(
    *arguments: str | Path, stdin: int = subprocess.DEVNULL, status: int = 0, heap_bytes: int = HEAP_BYTES
) -> tuple[str, str]:
    """Run `fastkv`, check its exit status, and return its output and what its terminal showed."""
    command = ["prlimit", f"--data={heap_bytes}", sys.executable, "-m", "fastkv", *map(str, arguments)]
    ours, terminal = pty.openpty()
    with ThreadPoolExecutor(1) as pool:
        shown = pool.submit(_read_all, ours)
        try:
            done = subprocess.run(
                command, stdin=stdin, stdout=subprocess.PIPE, stderr=terminal, text=True, timeout=300, check=False,
                env={**os.environ, "TERM": "xterm"},
            )  # fmt: skip
        finally:
            os.close(terminal)
    assert done.returncode == status, done.stdout + shown.result()[-2000:]
    return done.stdout, shown.result()


def _read_all(descriptor: int) -> str:
    shown = b""
    with open(descriptor, "rb", buffering=0) as terminal:
        try:
            while chunk := terminal.read(1 << 16):
                shown += chunk
        except OSError as error:
            if error.errno != errno.EIO:        # the other side is closed
                raise
    return shown.decode(errors="replace")
