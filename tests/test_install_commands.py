"""The install commands in the manual and in error messages work without a published package."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.e2e.packages import committed_copy, run

ROOT = Path(__file__).parents[1]
PLACES = ("*.md", "docs/**/*.md", "bench/*.md", "examples/*/*.md", "examples/*/*.py", "fastkv/**/*.py")
TEXT = "\n".join(path.read_text() for place in PLACES for path in sorted(ROOT.glob(place)))
PIP = re.findall(r"(FASTKV_CLIENT_ONLY=\d )?[\w/]*(pip (?:install|wheel) [^`#\n]+)", TEXT)
COMMANDS = list(dict.fromkeys((setting + command).strip() for setting, command in PIP))


def test_every_package_is_this_checkout_or_one_of_its_dependencies():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    optional = project["optional-dependencies"]
    extras = [line for name in optional.keys() - {"dev", "test"} for line in optional[name]]
    known = {Requirement(line).name for line in project["dependencies"] + extras} | {"celery"}     # for its example
    words = {word for command in COMMANDS for word in shlex.split(command.partition("pip install")[2])}
    named = {Requirement(word).name for word in words if not word.startswith(("-", ".", "git+", "dist/"))}
    assert {"redis", "psycopg", "matplotlib", "opentelemetry-sdk"} <= named <= known


@pytest.mark.long
@pytest.mark.timeout(2400)
@pytest.mark.xdist_group("packages")
def test_every_pip_command_succeeds(tmp_path):
    """Only the commands that insist on the server get a compiler, which keeps the others quick."""
    source, programs = committed_copy(tmp_path), tmp_path / "environment" / "bin"
    run(sys.executable, "-m", "venv", programs.parent, cwd=tmp_path)
    (programs / "git").symlink_to(shutil.which("git"))
    for command in sorted(COMMANDS, key=lambda command: command.startswith("FASTKV_CLIENT_ONLY=0")):
        path = f"{programs}:{os.environ['PATH']}" if command.startswith("FASTKV_CLIENT_ONLY=0") else str(programs)
        run(programs / "pip", "uninstall", "--yes", "fastkv-raft", cwd=tmp_path)      # pip would skip the same version
        run(shutil.which("bash"), "-c", command, cwd=source, PATH=path, URL=source.as_uri(), PIP_COMPILE="0")
        if re.search(r"install ['\"]?(\.|git\+|dist/)", command):
            assert run(programs / "fastkv", "version", cwd=tmp_path).startswith("fastkv "), command
    run(programs / "python", source / "scripts/check_installation.py", cwd=tmp_path)
    run(programs / "python", "-c", "import fastkv.server.monitoring.tracing, matplotlib, psycopg, redis", cwd=tmp_path)


@pytest.mark.needs("apt-get")
def test_debian_has_every_package():
    packages = " ".join(re.findall(r"apt(?:-get)? install ([a-z][\w .+-]*\w)", TEXT)).split()
    assert "libc6-dev" in packages
    assert subprocess.run(["apt-get", "--simulate", "install", *packages], check=False).returncode == 0
