"""Rejects commands that need the server in an installation that has only the client."""

from importlib.util import find_spec

import click

from fastkv.cli.output import Exit, fail
from fastkv.support import extensions

SERVER_PACKAGES = {
    "argon2": "argon2-cffi",
    "greenlet": "greenlet",
    "httptools": "httptools",
    "lmdb": "lmdb",
    "lupa": "lupa",
    "prometheus_client": "prometheus-client",
    "re2": "google-re2",
    "uvloop": "uvloop",
}
"""Maps each module that the server requires to its distribution name."""
REMEDY = (
    "The server runs on Linux only. There, install Python's headers and a C compiler (Debian: apt install gcc "
    "libc6-dev), then reinstall from the fastkv checkout with `pip install .`; or install a wheel built with "
    "them (docs/install.md); or use Docker. The client commands work without the server."
)


def missing_server_parts() -> list[str]:
    """List what the server needs and this installation lacks."""
    missing = [package for module, package in SERVER_PACKAGES.items() if find_spec(module) is None]
    return missing if extensions.INSTALLED else ["the compiled extension modules", *missing]


def require_server(option: str = "") -> None:
    """Exit with an error unless the server is installed. Pass `option` if only that option of the command needs it."""
    if missing := missing_server_parts():
        context = click.get_current_context()
        command = f"{context.command_path} {option}".strip()
        message = f"`{command}` needs the fastkv server, which is not installed (missing: {', '.join(missing)})."
        fail(f"{message} {REMEDY}", "FAILED", Exit.FAILED, as_json=bool(context.params.get("as_json")))
