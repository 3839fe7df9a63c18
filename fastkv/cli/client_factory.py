"""Creates clients with the TLS options (`--ca`, `--cert`, `--key`) and the user's credentials."""

import functools
import os
import ssl
import stat
import sys
from pathlib import Path
from typing import Any

import click

from fastkv.client import AsyncClient, Client
from fastkv.client import connect as connect_client
from fastkv.client.environment import SYSTEM_CA
from fastkv.client.tls import ClientTls, encode_credentials


def client_tls() -> ClientTls | None:
    """Return the TLS settings for the options, or None for plain text. Raises UsageError if they are invalid."""
    context = click.get_current_context(silent=True)
    meta = context.meta if context else {}
    ca, cert, key = (meta.get(f"fastkv.{name}") for name in ("ca_file", "cert_file", "key_file"))
    if ca is None and (cert or key):
        raise click.UsageError("--cert and --key require --ca to verify the nodes")
    if key and not cert:
        raise click.UsageError("--key requires --cert")
    if ca is None:
        return None
    try:
        return ClientTls(True if ca == SYSTEM_CA else ca, (cert, key) if cert and key else cert)
    except OSError as error:        # includes ssl.SSLError
        reason = error.strerror or getattr(error, "reason", None) or error
        raise click.UsageError(f"cannot load a certificate from --ca, --cert or --key: {reason}") from None


def trusted_network() -> bool:
    """Return whether --trusted-network or FASTKV_TRUSTED_NETWORK is set."""
    context = click.get_current_context(silent=True)
    return bool(context and context.meta.get("fastkv.trusted_network"))


def credentials() -> bytes:
    """Read credentials from the environment, a file or a prompt; never from arguments, which any process can see."""
    user, password, token = os.environ.get("FASTKV_USER", ""), _secret("PASSWORD"), _secret("ACCESS_TOKEN")
    if user and not password and sys.stdin.isatty():
        password = os.environ["FASTKV_PASSWORD"] = click.prompt(f"password for {user}", hide_input=True, err=True)
    try:
        return encode_credentials(user, password, token)
    except ValueError as error:
        raise click.UsageError(f"FASTKV_USER, FASTKV_PASSWORD, FASTKV_ACCESS_TOKEN: {error}") from None


def _secret(name: str) -> str:
    """Return the contents of the file named by FASTKV_<name>_FILE if that is set, otherwise FASTKV_<name>."""
    variable = f"FASTKV_{name}_FILE"
    if file := os.environ.get(variable):
        try:
            return _read_secret(Path(file))
        except OSError as error:
            raise click.UsageError(f"{variable}: cannot read {file}: {error.strerror}") from None
        except UnicodeDecodeError:
            raise click.UsageError(f"{variable}: {file} is not valid UTF-8") from None
    return os.environ.get(f"FASTKV_{name}", "")


@functools.cache
def _read_secret(file: Path) -> str:
    """Read a secret from a file. The result is cached because the file may be a pipe.

    A world-readable file only causes a warning, because containers mount secrets that way by default.
    """
    if os.name == "posix" and file.stat().st_mode & stat.S_IROTH:  # Windows reports this bit for every file
        click.echo(f"warning: {file} is world-readable; restrict it with chmod 600", err=True)
    return file.read_text(encoding="utf-8").rstrip("\r\n")


def loadgen_options() -> dict[str, Any]:
    """Return the `tls`, `credentials` and `trusted_network` arguments for the load generator."""
    from fastkv.loadgen.tls import LoadTls

    tls = client_tls()      # validates the certificate files
    meta = click.get_current_context().meta
    ca, cert, key = (meta.get(f"fastkv.{name}") or "" for name in ("ca_file", "cert_file", "key_file"))
    if ca == SYSTEM_CA:
        ca = ssl.get_default_verify_paths().cafile or ""
    load_tls = LoadTls(ca, cert, key) if tls else None
    return {"tls": load_tls, "credentials": credentials(), "trusted_network": trusted_network()}


def selected_db() -> int | None:
    """Return the value of --db or FASTKV_DB; None if neither is given or the command has no such option."""
    context = click.get_current_context(silent=True)
    db: int | None = context.meta.get("fastkv.db") if context else None
    return db


def connect(endpoints: str, **options: Any) -> Client:
    """Return a client, like `fastkv.connect`. Credentials are looked up only if `options` has none."""
    if "credentials" not in options:
        options["credentials"] = credentials()
    options = {"db": selected_db(), "tls": client_tls() or False, "trusted_network": trusted_network(), **options}
    return connect_client(endpoints, use_reserve=True, **options)


def async_client(endpoints: str, **options: Any) -> AsyncClient:
    """Return an asyncio client."""
    options.setdefault("db", selected_db())
    return AsyncClient(
        endpoints, tls=client_tls() or False, credentials=credentials(), trusted_network=trusted_network(),
        use_reserve=True, **options,
    )  # fmt: skip
