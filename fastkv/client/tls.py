"""Builds a client's TLS context and credentials from its arguments."""

from __future__ import annotations

import os
import ssl
from base64 import b64encode

TlsOption = bool | str | os.PathLike[str] | ssl.SSLContext
"""False for plaintext, True for the system trust store, a CA bundle or directory, or a ready `SSLContext`."""
ClientCert = str | os.PathLike[str] | tuple[str | os.PathLike[str], str | os.PathLike[str]]
"""One file with a certificate and its key, or a (certificate, key) pair of files."""


def create_tls_context(tls: TlsOption, cert: ClientCert | None) -> ssl.SSLContext | None:
    """Return the TLS context, or None for plaintext. Raises OSError if a file cannot be loaded."""
    if isinstance(tls, ssl.SSLContext):
        if cert is not None:
            raise ValueError("`cert` cannot be combined with an SSLContext: load the certificate into the context")
        return tls
    if tls is False:
        if cert is not None:
            raise ValueError("`cert` requires `tls`: pass a CA bundle, or True for the system trust store")
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if tls is True:
        context.load_default_certs()
    elif os.path.isdir(tls):
        context.load_verify_locations(capath=tls)
    else:
        context.load_verify_locations(cafile=tls)
    if cert is not None:
        files = cert if isinstance(cert, tuple) else (cert, None)
        context.load_cert_chain(*files)
    return context


def encode_credentials(user: str, password: str, token: str) -> bytes:
    """Return the credentials for HELLO in the format of HTTP's `Authorization`; empty without a user or token."""
    if token and (user or password):
        raise ValueError("`token` cannot be combined with `user` or `password`")
    if any("\ud800" <= character <= "\udfff" for character in f"{user}{password}{token}"):
        raise ValueError("the user, password or token is not valid UTF-8")      # UnicodeEncodeError would contain it
    if token:
        return f"Bearer {token}".encode()
    if user and not password:
        raise ValueError("`user` requires `password`")
    return b"Basic " + b64encode(f"{user}:{password}".encode()) if user else b""


def describe_tls_error(error: ssl.SSLError) -> str:
    """Return a human-readable reason for a failed TLS handshake."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verification failed: {error.verify_message}"
    if error.reason == "WRONG_VERSION_NUMBER":
        return "the server does not use TLS"
    return f"TLS handshake failed: {(error.reason or str(error)).lower().replace('_', ' ')}"
