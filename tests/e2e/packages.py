"""Builds packages from a clean copy of the checkout, without optimisation."""

import os
import shutil
import subprocess
from pathlib import Path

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


def committed_copy(directory: Path) -> Path:
    """Create a repository with the files of this checkout, and nothing that was built here."""
    copy = directory / "fastkv"
    ignored = shutil.ignore_patterns(".*", "*.so", "*.c", "*.egg-info", "__pycache__", "build", "data", "dist")
    shutil.copytree(ROOT, copy, ignore=ignored)
    identity = ("-c", "user.name=a test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false")
    run("git", "init", "--quiet", cwd=copy)
    run("git", "add", "--all", cwd=copy)
    run("git", *identity, "commit", "--quiet", "--message", "All of it", cwd=copy)
    return copy
