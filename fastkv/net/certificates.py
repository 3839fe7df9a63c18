"""Loads a process's TLS certificates and trusted CAs, and checks the identity in a peer's certificate.

A node certificate contains the URI `fastkv://CLUSTER/NODE`, or `fastkv://CLUSTER/*` if all nodes share it. Other
certificates from the same CA therefore cannot be used to impersonate a node.

The files are reloaded when they change, so certificates can be renewed without a restart. Open connections keep the
certificate that they started with.
"""

import asyncio
import contextlib
import logging
import os
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

log = logging.getLogger(__name__)

RELOAD_INTERVAL_S = 1.0
"""The minimum interval between checks for changed files."""
PEER_SERVER_NAME = "node.fastkv.internal"
"""The TLS server name (SNI) that nodes request from each other. It makes a port present its peer certificate."""
WILDCARD_NODE = "*"
EXPIRY_WARNING_DAYS = 14
"""How long before an expiry a node reports it. The alert FastkvCertificateExpires has the same threshold."""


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
        self.files = files
        self._nodes = nodes
        self._loaded_signature = self._signature()
        self._last_error = ""
        self._last_check = float("-inf")
        self._contexts = self._create_contexts()
        self.verification_error = self._verify_own()
        """Why a node with the same CA bundle would reject this certificate; empty if it would accept it."""

    @property
    def expires_at(self) -> float:
        """The earliest expiry time of the presented certificates and their CAs, as a Unix timestamp."""
        own = self._chain.expiry.at
        return min(own, self._nodes.expires_at) if self._nodes else own

    @property
    def uris(self) -> list[str]:
        """The URIs in the presented certificate."""
        return self._chain.uris

    @property
    def warnings(self) -> list[str]:
        """Descriptions of a failed reload, and of an expiry that is near or past."""
        expiry, found = self._chain.expiry, []
        left_s = expiry.at - time.time()
        if left_s < EXPIRY_WARNING_DAYS * 86_400:
            when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(expiry.at))
            found.append(f"{expiry.what} {'expires' if left_s > 0 else 'expired'} on {when}: replace it")
        if self._last_error:
            found.append(f"cannot reload certificate {self.files.cert}, keeping the previous one: {self._last_error}")
        return found

    @property
    def days_left(self) -> float:
        """Days until `expires_at`, rounded to a tenth; negative after expiry."""
        return round((self.expires_at - time.time()) / 86_400, 1)

    @property
    def server(self) -> ssl.SSLContext:
        """The context for incoming connections. It verifies a client certificate if one is presented."""
        return self._contexts[0]

    def server_for(self, client_hello: bytes, *, prefers_h2: bool = False) -> ssl.SSLContext:
        """Return the context for an incoming connection that starts with these bytes.

        OpenSSL requests a certificate only if the first context of a connection does, so `_select_context` is too late
        for a node that connects to a port without a client CA.
        """
        if prefers_h2:
            return self._contexts[2]
        is_peer = PEER_SERVER_NAME.encode() in client_hello
        return self._nodes.server if is_peer and self._nodes is not None else self.server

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
                self._last_error = ""
                if self.verification_error:     # the certificate may have become valid since
                    self.verification_error = self._verify_own()
                return
            self._contexts = self._create_contexts()
        except OSError as error:        # includes ssl.SSLError
            if str(error) != self._last_error:
                self._last_error = str(error)
                log.error("cannot reload certificate %s, keeping the previous one: %s", self.files.cert, error)
            return
        self._loaded_signature, self._last_error = found, ""
        self.verification_error = self._verify_own()
        log.info("reloaded certificate %s", self.files.cert)

    def _verify_own(self) -> str:
        """Connect the two contexts in memory, as two nodes would, and return why the handshake fails, if it does."""
        if self._nodes is not None:
            return ""
        sent, received = ssl.MemoryBIO(), ssl.MemoryBIO()
        sides = self.client.wrap_bio(received, sent), self.server.wrap_bio(sent, received, server_side=True)
        try:
            for side in sides * 3:
                with contextlib.suppress(ssl.SSLWantReadError):
                    side.do_handshake()
        except ssl.SSLError as error:
            return describe_tls_error(error)
        return ""

    def _signature(self) -> list[tuple[int, int, int]]:
        files = self.files
        stats = [os.stat(path) for path in (files.cert, files.key, files.ca) if path]
        return [(stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in stats]

    def _create_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext, ssl.SSLContext]:
        """Return the contexts for servers, for clients, and for servers of HTTP/2."""
        from fastkv.net.chain import Chain  # imported only if TLS is used, because the import is slow

        files = self.files
        chain = Chain(files.cert, files.ca)
        kind = ssl.SSLContext if self._nodes else PeerContext
        server, h2_server = kind(ssl.PROTOCOL_TLS_SERVER), kind(ssl.PROTOCOL_TLS_SERVER)
        client = kind(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = False       # peers are identified by the URI in their certificate
        server.set_alpn_protocols(["http/1.1"])
        h2_server.set_alpn_protocols(["h2", "http/1.1"])    # a proxy that offers both sends gRPC over what it gets
        for context in (server, client, h2_server):
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN      # the CA may be an intermediate
            context.load_cert_chain(files.cert, files.key or None, password=_no_password)
            if files.ca:
                context.load_verify_locations(files.ca)
        if files.ca:
            server.verify_mode = h2_server.verify_mode = ssl.CERT_OPTIONAL
        if self._nodes is not None:
            server.sni_callback = self._select_context
        self._chain = chain     # set last: after a failure above, the previous certificate remains
        return server, client, h2_server

    def _select_context(self, connection: ssl.SSLObject, server_name: str | None, context: ssl.SSLContext) -> None:
        if server_name == PEER_SERVER_NAME and self._nodes is not None:
            connection.context = self._nodes.server


def describe_tls_error(error: ssl.SSLError) -> str:
    """Return a human-readable reason for a failed TLS handshake."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verification failed: {error.verify_message}"
    reason = getattr(error, "reason", None) or str(error)
    if reason == "WRONG_VERSION_NUMBER":
        return "the server does not use TLS"
    return f"TLS handshake failed: {reason.lower().replace('_', ' ')}"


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
    names = peer_uris(connection)
    return _verified_by_peer_ca(connection) and any(name.startswith(node_uri(cluster, "")) for name in names)


def peer_uris(connection: ssl.SSLObject) -> list[str]:
    """Return the URIs in the other side's certificate."""
    certificate: Mapping[str, Any] = connection.getpeercert() or {}
    return [name for kind, name in certificate.get("subjectAltName", ()) if kind == "URI"]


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
