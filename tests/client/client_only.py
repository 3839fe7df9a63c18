"""A simulated client-only installation: only the .py files, no server packages, and nothing specific to Linux."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import fastkv

SERVER_PACKAGES = ["uvloop", "lmdb", "httptools", "lupa", "prometheus_client", "argon2", "websockets"]
COMMAND_PACKAGES = ["click", "yaml", "rich", "cryptography", "orjson", "anycrc"]

_NOT_ON_MACOS = (
    "os.O_DIRECT os.eventfd os.fdatasync os.pidfd_open os.pipe2 os.posix_fadvise os.posix_fallocate "
    "os.sched_getaffinity select.epoll signal.pidfd_send_signal socket.TCP_KEEPIDLE socket.TCP_USER_TIMEOUT "
    "time.CLOCK_BOOTTIME"
)
_NOT_ON_WINDOWS = (
    "fcntl grp pwd resource termios os.O_CLOEXEC os.O_DIRECTORY os.O_NOCTTY os.fork os.geteuid os.getpgrp "
    "os.getpriority os.getuid os.killpg os.pread os.preadv os.pwrite os.register_at_fork os.setpriority os.sysconf "
    "os.tcgetpgrp os.waitid select.poll signal.SIGCONT signal.SIGHUP signal.SIGKILL signal.SIGPIPE signal.SIGTTOU "
    "signal.SIGUSR1 time.CLOCK_MONOTONIC time.clock_gettime"
)
MISSING = {"darwin": _NOT_ON_MACOS.split(), "win32": f"{_NOT_ON_MACOS} {_NOT_ON_WINDOWS}".split()}
"""The modules and attributes that each value of `sys.platform` lacks."""

_PRELUDE = """
import importlib, os, sys

# The standard library's Linux code needs two of the functions that are removed below.
import asyncio.selector_events
os.process_cpu_count = os.cpu_count

for name in {missing!r}:
    module, _, attribute = name.partition(".")
    if attribute:
        vars(importlib.import_module(module)).pop(attribute, None)
    else:
        sys.modules[name] = None

def reject_linux_files(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        raise AssertionError(f"{{arguments[0]}} exists only on Linux")

sys.addaudithook(reject_linux_files)

# Libraries choose their implementation by the real platform, so only fastkv's modules may see the simulated one.
# The interpreter would bypass a property once it has specialized the code.
class Sys(type(sys)):
    def __getattribute__(self, name):
        if name == "platform" and sys._getframe(1).f_globals.get("__name__", "").startswith("fastkv."):
            return {platform!r}
        return super().__getattribute__(name)

sys.__class__ = Sys
"""
_COMMAND = "from fastkv.cli import main; main()"


class ClientOnly:
    """Runs programs and `fastkv` commands in such an installation, which it creates in `directory`."""

    def __init__(self, directory: Path, platform: str) -> None:
        self.directory = directory
        self.platform = platform
        self.package = directory / "site" / "fastkv"
        source = Path(fastkv.__file__).parent
        for path in source.rglob("*.py"):
            copy = self.package / path.relative_to(source)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("FASTKV_")}
        self.environment["PYTHONPATH"] = str(self.package.parent)

    def start(
        self, *arguments: str, program: str = _COMMAND, without: list[str] | None = None
    ) -> subprocess.Popen[str]:
        """Start a `fastkv` command, or another `program`; `without` names further packages to remove."""
        missing = [*SERVER_PACKAGES, *MISSING[self.platform], *(without or [])]
        command = [sys.executable, "-c", _PRELUDE.format(missing=missing, platform=self.platform) + program, *arguments]
        pipe = subprocess.PIPE
        return subprocess.Popen(
            command, cwd=self.directory, env=self.environment, stdin=pipe, stdout=pipe, stderr=pipe, encoding="utf-8"
        )

    def run(
        self, *arguments: str, stdin: str = "", program: str = _COMMAND, without: list[str] | None = None
    ) -> tuple[int, str, str]:
        """Run to the end, and return the exit status, the output and the error output."""
        with self.start(*arguments, program=program, without=without) as process:
            try:
                output, errors = process.communicate(stdin, timeout=120)
            finally:
                process.kill()
        return process.returncode, output, errors

    def output(self, *arguments: str, stdin: str = "") -> str:
        """Run a `fastkv` command that must succeed, and return its output."""
        status, output, errors = self.run(*arguments, stdin=stdin)
        assert status == 0, errors
        return output
