"""Reads the connection settings that the command line takes from the environment, for `from_env=True`."""

import os
import ssl
from pathlib import Path

from fastkv.client.tls import ClientCert, ClientTls, TlsOption, encode_credentials

SYSTEM_CA = "system"
"""The value of FASTKV_CA or `--ca` that selects the system trust store."""
_TRUE, _FALSE = ("1", "true", "t", "yes", "y", "on"), ("", "0", "false", "f", "no", "n", "off")


def _read_variable(name: str) -> str | None:
    """Return a variable, or None if it is not set. Raises ValueError if it is empty (docs/adr/0166)."""
    if (text := os.environ.get(name)) == "":
        raise ValueError(f"{name} is empty: give it a value, or unset it")
    return text


def endpoints_from_env() -> str:
    """Return FASTKV_ENDPOINTS, or an empty string if it is not set. Raises ValueError if it is empty."""
    return _read_variable("FASTKV_ENDPOINTS") or ""


def db_from_env() -> int:
    """Return FASTKV_DB, or 0. Raises ValueError if it is not a number."""
    text = _read_variable("FASTKV_DB") or "0"
    try:
        return int(text)
    except ValueError:
        raise ValueError(f"FASTKV_DB must be a database number, got {text!r}") from None


def tls_from_env(
    tls: TlsOption | ClientTls, cert: ClientCert | None
) -> tuple[TlsOption | ClientTls, ClientCert | None]:
    """Return the `tls` and `cert` arguments, with FASTKV_CA, FASTKV_CERT and FASTKV_CERT_KEY for those not given."""
    ca, cert_file, key_file = (os.environ.get(f"FASTKV_{name}", "") for name in ("CA", "CERT", "CERT_KEY"))
    if tls is False and ca:
        tls = True if ca == SYSTEM_CA else ca
    if cert is None and not isinstance(tls, ssl.SSLContext) and (cert_file or key_file):
        if not cert_file:
            raise ValueError("FASTKV_CERT_KEY requires FASTKV_CERT")
        if tls is False:
            raise ValueError("FASTKV_CERT requires FASTKV_CA to verify the nodes")
        cert = (cert_file, key_file) if key_file else cert_file
    return tls, cert


def trusted_network_from_env() -> bool:
    """Return FASTKV_TRUSTED_NETWORK, or False. Raises ValueError unless the command line would accept it."""
    text = os.environ.get("FASTKV_TRUSTED_NETWORK", "").strip().lower()
    if text not in (*_TRUE, *_FALSE):
        raise ValueError(f"FASTKV_TRUSTED_NETWORK must be true or false, got {text!r}")
    return text in _TRUE


def credentials_from_env() -> bytes:
    """Return the credentials in FASTKV_USER and FASTKV_PASSWORD, or in FASTKV_ACCESS_TOKEN; empty without any."""
    user, password, token = os.environ.get("FASTKV_USER", ""), _secret("PASSWORD"), _secret("ACCESS_TOKEN")
    try:
        return encode_credentials(user, password, token)
    except ValueError as error:
        raise ValueError(f"FASTKV_USER, FASTKV_PASSWORD, FASTKV_ACCESS_TOKEN: {error}") from None


def _secret(name: str) -> str:
    """Return the contents of the file named by FASTKV_<name>_FILE if that is set, otherwise FASTKV_<name>."""
    if file := os.environ.get(f"FASTKV_{name}_FILE"):
        try:
            return Path(file).read_text(encoding="utf-8").rstrip("\r\n")
        except UnicodeDecodeError:      # its message quotes a byte of the secret
            raise ValueError(f"FASTKV_{name}_FILE: {file} is not valid UTF-8") from None
    return os.environ.get(f"FASTKV_{name}", "")
