"""A shell like that of a reader of the docs: `fastkv` is on the PATH only after the virtual environment is activated.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]
ACTIVATE = ". .venv/bin/activate"
LIMIT_S = 120.0


def console_commands(page: str) -> list[str]:
    """Return the command lines in the console blocks of a page of the docs."""
    blocks = re.findall(r"```console\n(.*?)```", (ROOT / "docs" / page).read_text(), flags=re.DOTALL)
    return re.findall(r"^\$ (.*)", "".join(blocks), flags=re.MULTILINE)


class Shell:
    """One terminal in its own directory. Activation persists for later commands."""

    def __init__(self, directory: Path, environ: Mapping[str, str]) -> None:
        self.directory = directory
        self._active = False
        commands = directory / ".venv" / "bin"
        commands.mkdir(parents=True, exist_ok=True)
        (commands / "activate").write_text(f"PATH={shlex.quote(str(commands))}:$PATH\n")
        (commands / "fastkv").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m fastkv "$@"\n')
        (commands / "fastkv").chmod(0o755)
        without = [place for place in os.environ["PATH"].split(":") if not Path(place, "fastkv").exists()]
        self.environ = {**os.environ, "PATH": ":".join(without), "PYTHONPATH": str(ROOT), **environ}

    def type(self, command: str, *, then: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command line, with `then` as its standard input."""
        self._active = self._active or command == ACTIVATE
        return subprocess.run(
            ["bash", "-c", f"{ACTIVATE}\n{command}" if self._active else command],
            cwd=self.directory, env=self.environ, input=then,
            capture_output=True, text=True, timeout=LIMIT_S, check=False,
        )  # fmt: skip

    def begin(self, commands: str) -> subprocess.Popen[bytes]:
        """Start long-running commands in a new session. To simulate Ctrl-C, signal the whole process group."""
        return subprocess.Popen(
            ["bash", "-c", commands],
            cwd=self.directory,
            env=self.environ,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )


MAY_HAVE_NONE = subprocess.run("unshare --net true", shell=True, check=False).returncode == 0
