"""Builds a client's TLS context and credentials from its arguments."""

import logging
import os
import ssl
from collections.abc import Callable

from fastkv.wire.credentials import encode_plain

log = logging.getLogger(__name__)

TlsOption = bool | str | os.PathLike[str] | ssl.SSLContext
"""False for plaintext, True for the system trust store, a CA bundle or directory, or a ready `SSLContext`."""
ClientCert = str | os.PathLike[str] | tuple[str | os.PathLike[str], str | os.PathLike[str]]
"""One file with a certificate and its key, or a (certificate, key) pair of files."""


class ClientTls:
    """A client's TLS context, which is rebuilt when its files change. The constructor raises OSError for bad files."""

    def __init__(self, tls: TlsOption, cert: ClientCert | None) -> None:
        # Absolute paths, because the program may change its directory later.
        self._ca = None if isinstance(tls, bool | ssl.SSLContext) else os.fspath(tls) and os.path.abspath(tls)
        pair = () if cert is None else cert if isinstance(cert, tuple) else (cert,)
        self._cert = [os.path.abspath(path) for path in pair if path is not None]
        system = ssl.get_default_verify_paths().cafile if tls is True else None
        paths = [path for path in (self._ca or system, *self._cert) if path]
        rereadable = all(os.path.isfile(path) or os.path.isdir(path) for path in paths)     # a pipe is not
        self._watched = paths if rereadable else []
        self._loaded = self._signature()
        self._last_error = ""
        self._context = tls if isinstance(tls, ssl.SSLContext) else self._load(None)

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection.

        If changed files cannot be loaded, return the previous context, because a renewal may be only partly written.
        """
        try:
            if (found := self._signature()) != self._loaded:
                self._context = self._load(lambda: "")      # never prompt for a key's password in the background
                self._loaded = found
            self._last_error = ""
        except OSError as error:        # includes ssl.SSLError
            if str(error) != self._last_error:
                self._last_error = str(error)
                log.warning("cannot reload %s, keeping the previous certificates: %s", ", ".join(self._watched), error)
        return self._context

    def server_name(self, host: str) -> str:
        """Return the name to request from a server."""
        return host

    def verify_server(self, connection: ssl.SSLObject) -> None:
        """Raise ConnectionError if a server is not the right one. By default, the context has checked its name."""

    def _signature(self) -> list[tuple[int, int, int]]:
        return [(stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in map(os.stat, self._watched)]

    def _load(self, password: Callable[[], str] | None) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN      # the CA may be an intermediate
        if self._ca is None:
            context.load_default_certs()
        elif os.path.isdir(self._ca):
            context.load_verify_locations(capath=self._ca)
        else:
            context.load_verify_locations(cafile=self._ca)
        if self._cert:
            context.load_cert_chain(self._cert[0], self._cert[-1], password)
        return context


def create_client_tls(tls: TlsOption | ClientTls, cert: ClientCert | None) -> ClientTls | None:
    """Return the TLS settings, or None for plaintext. Raises OSError if a file cannot be loaded."""
    if isinstance(tls, ClientTls):
        return tls
    if cert is not None and isinstance(tls, ssl.SSLContext):
        raise ValueError("`cert` cannot be combined with an SSLContext: load the certificate into the context")
    if cert is not None and tls is False:
        raise ValueError("`cert` requires `tls`: pass a CA bundle, or True for the system trust store")
    return None if tls is False else ClientTls(tls, cert)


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
    return encode_plain(user.encode(), password.encode()) if user else b""
