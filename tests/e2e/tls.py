"""TLS settings for nodes and their clients."""

from __future__ import annotations

import ssl
from pathlib import Path


def settings(certs: Path, more: str) -> str:
    return f'tls: {{ca: "{certs}/ca.crt", cert: "{certs}/nodes.crt", key: "{certs}/nodes.key", {more}}}\n'


def context(certs: Path, name: str = "") -> ssl.SSLContext:
    made = ssl.create_default_context(cafile=certs / "ca.crt")
    if name:
        made.load_cert_chain(certs / f"{name}.crt", certs / f"{name}.key")
    return made
