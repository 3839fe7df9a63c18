"""Provides the Dockerfile's two base images: the real ones or, if no registry is reachable, substitutes.

Debian's substitute is built by debootstrap, and slimmed like the real image. Python's adds conda-forge's build to it.
Both get the host's apt and pip settings and CA certificates, so that they can reach the same package indexes. These are
stored only in the images, never in a project file.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.engine import Engine, EngineUnavailable

VERSION = (Path(__file__).parents[2] / ".python-version").read_text().strip()
NAMES = DEBIAN, PYTHON = "debian:trixie-slim", f"python:{VERSION}-slim-trixie"
INSTALL_LIMIT_S = 900.0
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")
# Directories that the real slim image omits.
LEFT_OUT = (
    "usr/share/man", "usr/share/info", "usr/share/locale", "usr/share/lintian", "usr/share/linda", "usr/share/groff",
    "var/cache", "var/lib/apt/lists", "var/log",
)  # fmt: skip


@contextmanager
def base_images(engine: Engine, directory: Path) -> Iterator[str]:
    """Ensure that the engine has both images, and yield their origin. Raises EngineUnavailable if that fails."""
    if all(engine.docker("images", "--quiet", name) or engine.pull(name) for name in NAMES):
        yield "the real images"
        return
    try:
        _stand_ins(engine, directory / "trixie")
        yield "stand-ins from debootstrap and conda-forge"
    finally:
        engine.docker("rmi", "--force", *NAMES, check=False)


def _stand_ins(engine: Engine, root: Path) -> None:
    if os.geteuid() != 0:
        raise EngineUnavailable("no image registry is reached, and only root can make an image with debootstrap")
    _install("debootstrap", "--variant=minbase", "trixie", str(root))
    _slim(root)
    _give_settings(root)
    _import(engine, root, DEBIAN)
    _add_python(root)
    _import(engine, root, PYTHON)
    shutil.rmtree(root)


def _install(program: str, *arguments: str) -> None:
    if not shutil.which(program):
        raise EngineUnavailable(f"no image registry is reached, and {program} is not installed")
    done = subprocess.run([program, *arguments], capture_output=True, text=True, timeout=INSTALL_LIMIT_S, check=False)
    if done.returncode:
        output = done.stdout[-500:] + done.stderr[-500:]
        raise EngineUnavailable(f"no image registry is reached, and {program} failed: {output}")


def _import(engine: Engine, root: Path, name: str) -> None:
    archive = root.with_suffix(".tar")
    subprocess.run(["tar", "-C", str(root), "-cf", str(archive), "."], check=True)
    engine.docker("import", str(archive), name)
    archive.unlink()


def _add_python(root: Path) -> None:
    """Put a stripped Python in /usr/local. Like the real one, it contains expat and mpdecimal and no other library."""
    prefix = root.with_name("python")
    _install(
        "micromamba", "create", "--yes", f"--prefix={prefix}", "--relocate-prefix=/usr/local", "--always-copy",
        "--override-channels", "--channel=conda-forge", "--no-deps", f"python={VERSION}=*_cp{VERSION.replace('.', '')}",
        "libexpat", "libmpdec",
    )  # fmt: skip
    programs = [prefix / f"bin/python{VERSION}", *prefix.glob("lib/**/*.so")]
    subprocess.run(["strip", *programs], check=True)
    subprocess.run(["cp", "-a", *(prefix / name for name in ("bin", "include", "lib")), root / "usr/local"], check=True)
    shutil.rmtree(prefix)
    _install("chroot", str(root), "apt-get", "update")
    _install("chroot", str(root), "apt-get", "install", "--yes", "--no-install-recommends", "libffi8", "libsqlite3-0")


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
