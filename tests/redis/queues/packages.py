"""Installs the pinned queue libraries into build/queues/, because their requirements conflict with each other."""

import fcntl
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

REQUIREMENTS = Path(__file__).parent / "requirements"
CACHE = Path(__file__).parents[3] / "build" / "queues"
INSTALL_TIMEOUT_S = 240


def provide(name: str) -> dict[str, str]:
    """Install requirements/NAME.txt on first use, and return the variables with which a process finds the packages."""
    packages = [line for line in (REQUIREMENTS / f"{name}.txt").read_text().splitlines() if not line.startswith("#")]
    digest = hashlib.sha256(repr((packages, sys.version)).encode()).hexdigest()[:12]
    directory = CACHE / f"{name}-{digest}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)        # other pytest workers may need the same packages
        if not directory.exists():
            partial = CACHE / f"{name}.partial"
            if partial.exists():
                shutil.rmtree(partial)
            partial.mkdir()
            subprocess.run([*_installer(name, partial), *packages], check=True, timeout=INSTALL_TIMEOUT_S)
            partial.rename(directory)
    return {"NODE_PATH": str(directory / "node_modules")} if name == "node" else {"PYTHONPATH": str(directory)}


def _installer(name: str, directory: Path) -> list[str]:
    if name == "node":
        return ["npm", "install", "--no-fund", "--no-audit", "--silent", "--ignore-scripts", f"--prefix={directory}"]
    return [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", f"--target={directory}"]
