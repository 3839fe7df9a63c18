"""Provides `debian:bookworm-slim`: the real image or, if no registry is reachable, a substitute built by debootstrap.

The substitute is slimmed like the real image. It gets the host's apt and pip settings and CA certificates, so that it
can reach the same package indexes. These are stored only in the image, never in a project file.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.engine import Engine, EngineUnavailable

NAME = "debian:bookworm-slim"
BOOTSTRAP_LIMIT_S = 900.0
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")
# Directories that the real slim image omits.
LEFT_OUT = (
    "usr/share/man", "usr/share/info", "usr/share/locale", "usr/share/lintian", "usr/share/linda", "usr/share/groff",
    "var/cache", "var/lib/apt/lists", "var/log",
)  # fmt: skip


@contextmanager
def base_image(engine: Engine, directory: Path) -> Iterator[str]:
    """Ensure that the engine has the image, and yield its origin. Raises EngineUnavailable if it cannot be obtained."""
    if engine.docker("images", "--quiet", NAME):
        yield "the engine's own image"
        return
    if engine.pull(NAME):
        yield "pulled from a registry"
        return
    _stand_in(engine, directory)
    try:
        yield "a stand-in from debootstrap"
    finally:
        engine.docker("rmi", "--force", NAME, check=False)


def _stand_in(engine: Engine, directory: Path) -> None:
    if not shutil.which("debootstrap"):
        raise EngineUnavailable("no image registry is reached, and no debootstrap: apt-get install debootstrap")
    if os.geteuid() != 0:
        raise EngineUnavailable("no image registry is reached, and only root can make an image with debootstrap")
    root = directory / "bookworm"
    command = ["debootstrap", "--variant=minbase", "bookworm", str(root)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=BOOTSTRAP_LIMIT_S, check=False)
    if done.returncode:
        raise EngineUnavailable(f"no image registry is reached, and debootstrap failed: {done.stdout[-500:]}")
    _slim(root)
    _give_settings(root)
    archive = directory / "bookworm.tar"
    subprocess.run(["tar", "-C", str(root), "-cf", str(archive), "."], check=True)
    shutil.rmtree(root)
    engine.docker("import", str(archive), NAME)
    archive.unlink()


def _slim(root: Path) -> None:
    for name in LEFT_OUT:
        for found in (root / name).glob("*"):
            shutil.rmtree(found) if found.is_dir() and not found.is_symlink() else found.unlink()
    for found in (root / "usr/share/doc").rglob("*"):
        if found.is_symlink() or (found.is_file() and found.name != "copyright"):
            found.unlink()


def _give_settings(root: Path) -> None:
    """Copy the host's package index settings into the image."""
    settings = subprocess.run(["apt-config", "dump", "Acquire"], capture_output=True, text=True, check=True).stdout
    wanted = [line for line in settings.splitlines() if "::IndexTargets" not in line and "::cdrom" not in line.lower()]
    wanted.append('Acquire::Retries "5";')
    (root / "etc/apt/apt.conf.d/99machine").write_text("\n".join(wanted) + "\n")
    lines = ["[global]", "retries = 10"]
    if AUTHORITIES.exists():
        # Avoid Debian's standard path, which installing ca-certificates would overwrite.
        shutil.copyfile(AUTHORITIES, root / "etc/pip-authorities.crt")
        lines.append("cert = /etc/pip-authorities.crt")
    listed = subprocess.run([sys.executable, "-m", "pip", "config", "list"], capture_output=True, text=True, check=True)
    indexes = [line.partition("=")[2].strip("'") for line in listed.stdout.splitlines() if ".index-url=" in line]
    lines += [f"index-url = {index}" for index in indexes[-1:]]
    lines += [f"proxy = {os.environ[name]}" for name in ("https_proxy", "HTTPS_PROXY") if os.environ.get(name)][:1]
    (root / "etc/pip.conf").write_text("\n".join(lines) + "\n")
