"""Loads a process's TLS certificates and trusted CAs, and checks the identity in a peer's certificate.

A node certificate contains the URI `fastkv://CLUSTER/NODE`, or `fastkv://CLUSTER/*` if all nodes share it. Other
certificates from the same CA therefore cannot be used to impersonate a node.

The files are reloaded when they change, so certificates can be renewed without a restart. Open connections keep the
certificate that they started with.
"""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

log = logging.getLogger(__name__)

RELOAD_INTERVAL_S = 1.0
"""The minimum interval between checks for changed files."""
PEER_SERVER_NAME = "node.fastkv.internal"
"""The TLS server name (SNI) that nodes request from each other. It makes a port present its peer certificate."""
WILDCARD_NODE = "*"


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """Paths of PEM files. The key may be in the same file as the certificate."""

    cert: str
    key: str = ""
    ca: str = ""
    """The trusted CA bundle. If empty, no client certificate is requested."""


class PeerContext(ssl.SSLContext):
    """The TLS context of peer connections. Its type distinguishes them from client connections."""


class Certificates:
    """TLS contexts built from certificate files. The constructor raises OSError or ssl.SSLError for unusable files.

    `nodes` are the certificates presented instead if the other side requests `PEER_SERVER_NAME`.
    """

    def __init__(self, files: CertificateFiles, nodes: Certificates | None = None) -> None:
        self._files = files
        self._nodes = nodes
        self._loaded_signature = self._signature()
        self._last_error = ""
        self._last_check = float("-inf")
        self._contexts = self._create_contexts()

    @property
    def expires_at(self) -> float:
        """The earliest expiry time of the presented certificates, as a Unix timestamp."""
        return min(self._expires_at, self._nodes.expires_at if self._nodes else self._expires_at)

    @property
    def days_left(self) -> float:
        """Days until `expires_at`, rounded to a tenth; negative after expiry."""
        return round((self.expires_at - time.time()) / 86_400, 1)

    @property
    def server(self) -> ssl.SSLContext:
        """The context for incoming connections. It verifies a client certificate if one is presented."""
        return self._contexts[0]

    @property
    def client(self) -> ssl.SSLContext:
        """The context for connections to other nodes. The caller must check the identity in their certificates."""
        return self._contexts[1]

    async def reload_if_changed(self) -> None:
        """Reload the files if they have changed. Call this before each handshake.

        If they cannot be loaded, the previous certificates remain in use, because a renewal may be only partly written.
        """
        if self._nodes is not None:
            await self._nodes.reload_if_changed()
        now = asyncio.get_running_loop().time()
        if now - self._last_check >= RELOAD_INTERVAL_S:
            self._last_check = now
            await asyncio.to_thread(self._reload)

    def _reload(self) -> None:
        try:
            found = self._signature()
            if found == self._loaded_signature:
                return
            self._contexts = self._create_contexts()
        except OSError as error:        # includes ssl.SSLError
            if str(error) != self._last_error:
                self._last_error = str(error)
                log.error("cannot reload certificate %s, keeping the previous one: %s", self._files.cert, error)
            return
        self._loaded_signature, self._last_error = found, ""
        log.info("reloaded certificate %s", self._files.cert)

    def _signature(self) -> list[tuple[int, int, int]]:
        files = self._files
        stats = [os.stat(path) for path in (files.cert, files.key, files.ca) if path]
        return [(stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in stats]

    def _create_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        files = self._files
        expires_at = _expiry(files.cert)
        kind = ssl.SSLContext if self._nodes else PeerContext
        server, client = kind(ssl.PROTOCOL_TLS_SERVER), kind(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = False       # peers are identified by the URI in their certificate
        for context in (server, client):
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.load_cert_chain(files.cert, files.key or None, password=_no_password)
            if files.ca:
                context.load_verify_locations(files.ca)
        if files.ca:
            server.verify_mode = ssl.CERT_OPTIONAL
        if self._nodes is not None:
            server.sni_callback = self._select_context
        self._expires_at = expires_at       # set last: after a failure above, the previous certificate remains
        return server, client

    def _select_context(self, connection: ssl.SSLObject, server_name: str | None, context: ssl.SSLContext) -> None:
        if server_name == PEER_SERVER_NAME and self._nodes is not None:
            connection.context = self._nodes.server


def _expiry(path: str) -> float:
    from cryptography import x509  # imported only if TLS is used, because the import is slow

    try:
        certificates = x509.load_pem_x509_certificates(Path(path).read_bytes())
    except ValueError:
        raise ssl.SSLError(f"{path} is not a valid PEM certificate") from None
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)


def _no_password() -> str:
    raise ssl.SSLError("the private key is password-protected; a node requires an unencrypted key")


def node_uri(cluster: str, node_id: str) -> str:
    """Return the URI that identifies a node in its certificate. `WILDCARD_NODE` matches every node."""
    return f"fastkv://{quote(cluster, safe='')}/{quote(node_id, safe=WILDCARD_NODE)}"


def is_node(connection: ssl.SSLObject, cluster: str, node_id: str) -> bool:
    """Return whether the other side of a peer connection has authenticated as `node_id`."""
    return _verified_by_peer_ca(connection) and names_node(connection.getpeercert(), cluster, node_id)


def is_any_node(connection: ssl.SSLObject, cluster: str) -> bool:
    """Return whether the other side of a peer connection has authenticated as any node of this cluster."""
    certificate: Mapping[str, Any] = connection.getpeercert() or {}
    names = [name for kind, name in certificate.get("subjectAltName", ()) if kind == "URI"]
    return _verified_by_peer_ca(connection) and any(name.startswith(node_uri(cluster, "")) for name in names)


def _verified_by_peer_ca(connection: ssl.SSLObject) -> bool:
    """Return whether the other side's certificate was verified against the peer CA.

    A resumed session reuses a certificate that may have been verified against the client CA. Nodes never resume
    sessions.
    """
    return isinstance(connection.context, PeerContext) and not connection.session_reused


def names_node(certificate: Mapping[str, Any] | None, cluster: str, node_id: str) -> bool:
    """Return whether a certificate, in the format of `SSLObject.getpeercert`, was issued for this node."""
    names = (certificate or {}).get("subjectAltName", ())
    return any(("URI", node_uri(cluster, name)) in names for name in (node_id, WILDCARD_NODE))


def common_name(certificate: Mapping[str, Any] | None) -> str:
    """Return the certificate's common name, or an empty string if there is none."""
    subject = (certificate or {}).get("subject", ())
    return next((str(value) for part in subject for name, value in part if name == "commonName"), "")
