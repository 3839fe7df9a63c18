"""A Docker engine for tests: the running one, or a temporary one started as root.

A temporary engine keeps all its files in one directory, and does not change the host's packet filter or routing.
Containers on one network reach each other without that, and the engine's proxy forwards the ports published on
127.0.0.1. Mounts and interfaces are removed with the containers.
"""

import os
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.framework.cluster import eventually

START_LIMIT_S = 120.0
COMMAND_LIMIT_S = 300.0
BUILD_LIMIT_S = 1800.0
PULL_LIMIT_S = 120.0
GENTLE = ("--bridge=none", "--iptables=false", "--ip6tables=false", "--ip-forward=false", "--ip-masq=false")

UNREACHABLE = re.compile(
    r"Could not fetch URL|NewConnectionError|Temporary failure|Failed to fetch|Could not connect|Could not resolve"
)


class EngineUnavailable(Exception):
    """No engine is running and none can be started. The message gives the reason and the remedy."""


class Engine:
    """Runs docker commands against one engine."""

    def __init__(self, environment: Mapping[str, str], *, is_ours: bool = False) -> None:
        self.environment = {**os.environ, **environment}
        self.is_ours = is_ours
        """Whether the tests started this engine and are its only user."""

    def run(self, *command: str, check: bool = True, limit_s: float = COMMAND_LIMIT_S,
            **environment: str) -> subprocess.CompletedProcess[str]:
        """Run a command with this engine as DOCKER_HOST. With `check`, raise AssertionError with its output if it
        fails.
        """
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=limit_s, check=False, stdin=subprocess.DEVNULL,
            env={**self.environment, **environment},
        )  # fmt: skip
        if check and done.returncode:
            raise AssertionError(f"{' '.join(command)}: status {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def docker(self, *arguments: str, check: bool = True, limit_s: float = COMMAND_LIMIT_S) -> str:
        """Run a docker command and return its standard output."""
        return self.run("docker", *arguments, check=check, limit_s=limit_s).stdout.strip()

    def build(self, image: str, context: Path, *options: str) -> None:
        """Build an image. Raises EngineUnavailable if no package index is reachable."""
        command = ["docker", "build", "--network=host", "--force-rm", "--tag", image, *options, str(context)]
        # Every engine has the legacy builder; BuildKit needs a plugin with some clients.
        done = self.run(*command, check=False, limit_s=BUILD_LIMIT_S, DOCKER_BUILDKIT="0")
        if done.returncode and (found := UNREACHABLE.search(done.stdout + done.stderr)):
            raise EngineUnavailable(f"the build reaches no package index ({found[0]})")
        assert done.returncode == 0, (done.stdout + done.stderr)[-5000:]

    def pull(self, image: str) -> bool:
        """Pull an image, and return whether that succeeded."""
        try:
            return self.run("docker", "pull", "--quiet", image, check=False, limit_s=PULL_LIMIT_S).returncode == 0
        except subprocess.TimeoutExpired:
            return False

    def size(self, image: str) -> int:
        """Return the size of an image in bytes."""
        return int(self.docker("image", "inspect", "--format", "{{.Size}}", image))

    @property
    def is_running(self) -> bool:
        """Whether the engine responds."""
        return self.run("docker", "info", "--format", "{{.ServerVersion}}", check=False).returncode == 0

    @property
    def is_outside(self) -> bool:
        """Whether this is a container with its host's engine, as on GitHub. That one has other ports and files."""
        in_container = Path("/.dockerenv").exists() or Path("/run/.containerenv").exists()
        return in_container and self.docker("info", "--format", "{{.Name}}") != socket.gethostname()


def compose_command(engine: Engine) -> list[str]:
    """Return the Compose command. Raises EngineUnavailable if Compose is not installed."""
    for command in (["docker", "compose"], ["docker-compose"]):
        if shutil.which(command[0]) and engine.run(*command, "version", check=False).returncode == 0:
            return command
    raise EngineUnavailable("no Docker Compose: apt-get install docker-compose")


@contextmanager
def running_engine(directory: Path) -> Iterator[Engine]:
    """Yield a running engine, starting one if necessary. Raises EngineUnavailable if that is impossible."""
    if not shutil.which("docker"):
        raise EngineUnavailable("no docker command: apt-get install docker.io docker-compose")
    present = Engine({})
    if present.is_running and not present.is_outside:
        yield present
        return
    # The engine needs iptables to set up DNS inside each container's network namespace.
    for needed in ("dockerd", "iptables"):
        if not shutil.which(needed):
            raise EngineUnavailable(f"no Docker engine runs, and no {needed}: apt-get install docker.io iptables")
    if os.geteuid() != 0:
        raise EngineUnavailable("no Docker engine runs, and only root can start one")
    with _own_engine(directory) as engine:
        yield engine


@contextmanager
def _own_engine(directory: Path) -> Iterator[Engine]:
    address = f"unix://{directory / 'docker.sock'}"
    log_path = directory / "dockerd.log"
    command = ["dockerd", "--data-root", str(directory / "data"), "--exec-root", str(directory / "exec")]
    command += ["--pidfile", str(directory / "dockerd.pid"), "--host", address, *GENTLE]
    with log_path.open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    engine = Engine({"DOCKER_HOST": address}, is_ours=True)
    try:
        eventually(lambda: process.poll() is not None or engine.is_running, within_s=START_LIMIT_S, what="dockerd")
        if process.poll() is not None:
            output = " | ".join(log_path.read_text(errors="replace").splitlines()[-3:])
            raise EngineUnavailable(f"dockerd does not start here: {output}")
        yield engine
    finally:
        process.terminate()
        try:
            process.wait(COMMAND_LIMIT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        _unmount(directory)


def _unmount(directory: Path) -> None:
    """Unmount everything that is still mounted below the directory, innermost first."""
    lines = Path("/proc/self/mountinfo").read_text().splitlines()
    for point in reversed([line.split()[4] for line in lines]):
        if point.startswith(f"{directory}/"):
            subprocess.run(["umount", "--lazy", point], check=False, capture_output=True)


def typed(
    engine: Engine, directory: Path, script: str, *, check: bool = True, **environ: str
) -> subprocess.CompletedProcess[str]:
    """Lines of a shell, of which each has to succeed, unless it may be too early for them."""
    return engine.run("bash", "-ec", f"cd {shlex.quote(str(directory))}\n{script}", check=check, **environ)
