"""How a client's connections are encrypted, and how it says who it is: made of what a caller gives."""

from __future__ import annotations

import os
import ssl
from base64 import b64encode

TlsOption = bool | str | os.PathLike[str] | ssl.SSLContext
"""Whom to believe: True for the authorities of the system, a file or a directory of others, or a context as it is."""
ClientCert = str | os.PathLike[str] | tuple[str | os.PathLike[str], str | os.PathLike[str]]
"""A file with a certificate and its key, or one for each."""


def create_tls_context(tls: TlsOption, cert: ClientCert | None) -> ssl.SSLContext | None:
    """The context for `tls` and `cert`; None for clear text. OSError where a file cannot be used."""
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
    """What a HELLO says of who asks, as HTTP does in `Authorization`; nothing where there is no user and no token."""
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
    """What went wrong between two ends, for people."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verification failed: {error.verify_message}"
    if error.reason == "WRONG_VERSION_NUMBER":
        return "the server does not use TLS"
    return f"TLS handshake failed: {(error.reason or str(error)).lower().replace('_', ' ')}"
