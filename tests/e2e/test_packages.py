"""Packages as people make and install them: built, installed and run outside the checkout, on every Python there is.

The compiler takes most of the time, so it runs once for each Python, without optimising: for `python -m build` with the
Python that runs the tests, and with the others for the repository and the source distribution, in turn.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

import pytest

from fastkv.chaos.ports import free_ports
from tests.e2e.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1200), pytest.mark.xdist_group("packages")]

ROOT = Path(__file__).parents[2]
QUICK = {**os.environ, "CFLAGS": "-O0", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
QUICK.pop("PYTHONPATH", None)


def run(*command: str | Path, cwd: Path, **environ: str) -> str:
    done = subprocess.run(
        [str(part) for part in command], cwd=cwd, env={**QUICK, **environ}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
    assert "no longer be supported" not in done.stderr, "as setuptools says of what it will refuse at some later date"
    return done.stdout


def other_pythons() -> list[str]:
    """One of every further Python from 3.11 on: those on the path, and pyenv's."""
    pyenv = shutil.which("pyenv")
    versions = Path(subprocess.check_output([pyenv, "root"], text=True).strip()) / "versions" if pyenv else Path("/-")
    found = []
    for minor in sorted(set(range(11, 20)) - {sys.version_info.minor}):
        name = f"python3.{minor}"
        for candidate in (name, *map(str, versions.glob(f"3.{minor}.*/bin/{name}"))):
            works = [candidate, "-c", "import ensurepip, venv"]
            if shutil.which(candidate) and subprocess.run(works, capture_output=True, check=False).returncode == 0:
                found.append(candidate)
                break
    return found


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A repository with the files of this checkout, and nothing that was built here."""
    copy = tmp_path_factory.mktemp("source") / "fastkv"
    ignored = shutil.ignore_patterns(".*", "*.so", "*.c", "*.egg-info", "__pycache__", "build", "data", "dist")
    shutil.copytree(ROOT, copy, ignore=ignored)
    identity = ("-c", "user.name=a test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false")
    run("git", "init", "--quiet", cwd=copy)
    run("git", "add", "--all", cwd=copy)
    run("git", *identity, "commit", "--quiet", "--message", "All of it", cwd=copy)
    return copy


@pytest.fixture(scope="module")
def built(source: Path) -> dict[str, Path]:
    """What `python -m build` makes: a source distribution, and a wheel from that."""
    run(sys.executable, "-m", "build", cwd=source)
    (wheel,), (sdist,) = (source / "dist").glob("*.whl"), (source / "dist").glob("*.tar.gz")
    return {"wheel": wheel, "sdist": sdist}


def installed(python: str, package: str | Path, directory: Path) -> Path:
    """The commands' directory of a fresh environment with this package and what it asks for."""
    directory.mkdir(exist_ok=True)
    run(python, "-m", "venv", directory / "environment", cwd=directory)
    commands = directory / "environment" / "bin"
    run(commands / "python", "-m", "pip", "install", package, cwd=directory)
    return commands


def check_that_it_works(commands: Path, source: Path) -> None:
    """A node that starts, a write and a read, in a directory where the checkout lies as `fastkv`."""
    fastkv, beside = commands / "fastkv", source.parent
    found = run(commands / "python", "-c", "import fastkv; print(fastkv.__file__, fastkv.connect)", cwd=beside)
    assert "site-packages" in found
    found = run(commands / "python", "-c", "import fastkv.raft.leader as it; print(it.__file__)", cwd=beside)
    assert found.endswith(".so\n")
    http, raft = free_ports(2)
    endpoint = {"FASTKV_ENDPOINTS": f"127.0.0.1:{raft}"}
    serve = [fastkv, "serve", "--data-dir", commands.parent / "data"]
    environ = {**QUICK, "KV_HTTP_PORT": str(http), "KV_RAFT_PORT": str(raft)}
    with subprocess.Popen(serve, cwd=beside, env=environ, stdout=subprocess.DEVNULL) as node:
        try:
            asked = [fastkv, "cluster", "status"]

            def leads() -> bool:
                done = subprocess.run(asked, env={**QUICK, **endpoint}, capture_output=True, check=False)
                return done.returncode == 0

            eventually(leads, within_s=60, what="the installed node leads")
            run(fastkv, "put", "greeting", "hello", cwd=beside, **endpoint)
            assert run(fastkv, "get", "greeting", cwd=beside, **endpoint).strip() == "hello"
        finally:
            node.terminate()
        assert node.wait(timeout=60) == 0


def test_the_wheel_of_a_build_works(source: Path, built: dict[str, Path], tmp_path: Path) -> None:
    check_that_it_works(installed(sys.executable, built["wheel"], tmp_path), source)


def test_the_repository_and_the_source_distribution_can_be_installed(
    source: Path, built: dict[str, Path], tmp_path: Path
) -> None:
    packages = (f"git+file://{source}", built["sdist"])
    pythons = other_pythons() or [sys.executable]
    if not os.environ.get("FASTKV_TEST_ALL"):       # each is a build; the wheel was made from the source distribution
        pythons = pythons[-1:]
    directories = [tmp_path / str(number) for number in range(len(pythons))]
    with ThreadPoolExecutor() as pool:          # a compiler on each processor
        environments = list(pool.map(installed, pythons, cycle(packages), directories))
    for commands in environments:
        check_that_it_works(commands, source)


def test_an_editable_installation_is_found_before_a_directory_of_its_name(source: Path, tmp_path: Path) -> None:
    """Where it is found is what counts here, so that one compiled module is enough."""
    run(sys.executable, "-m", "venv", tmp_path / "environment", cwd=tmp_path)
    python = tmp_path / "environment" / "bin" / "python"
    copy = tmp_path / "fastkv"
    shutil.copytree(source, copy, ignore=shutil.ignore_patterns(".git", "build", "dist"))
    run(python, "-m", "pip", "install", "--no-deps", "--editable", copy, cwd=tmp_path, FASTKV_ONLY="codes")
    found = run(python, "-c", "import fastkv.version; print(fastkv.version.__file__)", cwd=tmp_path)
    assert found == f"{copy}/fastkv/version.py\n"
