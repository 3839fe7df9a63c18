"""Packages are built, installed and run outside the checkout, as users do it.

Compiling takes most of the time, so it is done once, and without optimisation.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.packages import QUICK, committed_copy, run
from tests.framework.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(2400), pytest.mark.xdist_group("packages")]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return committed_copy(tmp_path_factory.mktemp("source"))


def installed(package: str | Path, directory: Path) -> Path:
    """Install the package into a new environment without a compiler, and return the directory of its commands."""
    directory.mkdir(exist_ok=True)
    run(sys.executable, "-m", "venv", directory / "environment", cwd=directory)
    commands = directory / "environment" / "bin"
    (commands / "git").symlink_to(shutil.which("git"))
    run(commands / "python", "-m", "pip", "install", "--no-compile", package, cwd=directory, PATH=str(commands))
    return commands


def check_that_it_serves(commands: Path, source: Path) -> None:
    """Run the installation with no other program on the path, in a directory that has the checkout as `fastkv`."""
    beside, path = source.parent, str(commands)
    assert "site-packages" in run(commands / "python", "-c", "import fastkv; print(fastkv.__file__)", cwd=beside)
    assert run(commands / "fastkv", "version", cwd=beside, PATH=path).startswith("fastkv ")
    assert "site-packages" in run(commands / "python", source / "scripts/check_installation.py", cwd=beside, PATH=path)


def test_a_wheel_from_the_sdist_passes_auditwheel_and_serves_without_a_compiler(source: Path, tmp_path: Path) -> None:
    run(installed("build", tmp_path / "builder") / "python", "-m", "build", cwd=source)
    (built,) = (source / "dist").glob("*.whl")
    tools = f"{Path(sys.executable).parent}:{os.environ['PATH']}"       # for patchelf
    run(sys.executable, "-m", "auditwheel", "repair", "--wheel-dir", tmp_path, built, cwd=source, PATH=tools)
    (wheel,) = tmp_path.glob("*manylinux*.whl")
    check_that_it_serves(installed(wheel, tmp_path), source)


@pytest.mark.sample
def test_pip_takes_the_client_s_wheel_on_macos_and_windows_but_never_on_linux(source, tmp_path):
    run(sys.executable, "scripts/release.py", "build", tmp_path / "dist", cwd=source)
    download = [sys.executable, "-m", "pip", "download", "--no-index", "--no-deps", "--only-binary=:all:", "-f", "dist"]
    for platform in ("macosx_14_0_arm64", "macosx_12_0_x86_64", "win_amd64", "linux_x86_64", "musllinux_1_2_x86_64"):
        done = subprocess.run([*download, f"--platform={platform}", "fastkv-raft"], cwd=tmp_path, check=False)
        assert (done.returncode == 0) == ("linux" not in platform), platform


def test_without_a_compiler_the_client_is_installed_from_git(source: Path, cluster: Cluster, tmp_path: Path) -> None:
    commands = installed(f"git+file://{source}", tmp_path)
    assert not list(commands.parent.glob("lib/*/site-packages/fastkv/**/*.so"))
    run(commands / "fastkv", "put", "greeting", "hello", cwd=tmp_path, FASTKV_ENDPOINTS=cluster.endpoints)
    script = "import fastkv, sys; print(fastkv.connect(sys.argv[1]).get('greeting').value)"
    assert run(commands / "python", "-c", script, cluster.endpoints, cwd=tmp_path) == "b'hello'\n"
    refused = subprocess.run([commands / "fastkv", "serve"], cwd=tmp_path, env=QUICK, capture_output=True, text=True)
    assert refused.returncode == 1
    assert "needs the fastkv server, which is not installed" in refused.stderr


def test_an_editable_installation_is_found_before_a_directory_of_its_name(source: Path, tmp_path: Path) -> None:
    """Where it is found is what counts here, so that one compiled module is enough."""
    run(sys.executable, "-m", "venv", tmp_path / "environment", cwd=tmp_path)
    python = tmp_path / "environment" / "bin" / "python"
    copy = tmp_path / "fastkv"
    shutil.copytree(source, copy, ignore=shutil.ignore_patterns(".git", "build", "dist"))
    run(python, "-m", "pip", "install", "--no-deps", "--editable", copy, cwd=tmp_path, FASTKV_ONLY="codes")
    found = run(python, "-c", "import fastkv.version; print(fastkv.version.__file__)", cwd=tmp_path)
    assert found == f"{copy}/fastkv/version.py\n"
