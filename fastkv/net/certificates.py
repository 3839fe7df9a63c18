"""The certificates of one process: what it shows, whom it believes, and whom they name.

A node's certificate names its cluster and its node in a URI, so that nobody who has any other certificate of the same
authority can speak as a node: `fastkv://CLUSTER/NODE`, or `fastkv://CLUSTER/*` for one that all nodes share.

The files are read again when they change, so that certificates can be renewed while everything runs. Connections that
are open go on with what they began with.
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

LOOK_AGAIN_S = 1.0
"""How often the files are looked at, at most."""
NODES_NAME = "node.fastkv.internal"
"""The server name that nodes ask each other for. It makes a port show its certificate for nodes."""
EVERY_NODE = "*"


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """Where they are, in PEM. The key may be in the same file as the certificate."""

    cert: str
    key: str = ""
    ca: str = ""
    """The authorities that are believed. Empty: none, so that nobody else's certificate is looked at."""


class NodesContext(ssl.SSLContext):
    """The context of connections between nodes, by which they are told from all others."""


class Certificates:
    """Contexts made of files. OSError and ssl.SSLError where the files cannot be used at the start.

    `nodes` are the certificates that are shown instead to whoever asks for a node: see `NODES_NAME`.
    """

    def __init__(self, files: CertificateFiles, nodes: Certificates | None = None) -> None:
        self._files = files
        self._nodes = nodes
        self._read = self._signature()
        self._complained = ""
        self._looked = float("-inf")
        self._contexts = self._make()

    @property
    def expires_at(self) -> float:
        """When the first of the certificates that are shown ends, in seconds since 1970."""
        return min(self._expires_at, self._nodes.expires_at if self._nodes else self._expires_at)

    @property
    def days_left(self) -> float:
        """How long it is until then, to a tenth of a day; below 0 once it has ended."""
        return round((self.expires_at - time.time()) / 86_400, 1)

    @property
    def server(self) -> ssl.SSLContext:
        """For connections that are accepted. A certificate of the other side is verified if there is one."""
        return self._contexts[0]

    @property
    def client(self) -> ssl.SSLContext:
        """For connections to other nodes: whom their certificate names is for the caller to check."""
        return self._contexts[1]

    async def look(self) -> None:
        """Read the files again if they have changed; call this before a connection begins.

        What was read before goes on being used where they cannot be: half of them may be written yet.
        """
        if self._nodes is not None:
            await self._nodes.look()
        now = asyncio.get_running_loop().time()
        if now - self._looked >= LOOK_AGAIN_S:
            self._looked = now
            await asyncio.to_thread(self._read_again)

    def _read_again(self) -> None:
        try:
            found = self._signature()
            if found == self._read:
                return
            self._contexts = self._make()
        except OSError as error:        # ssl.SSLError is one
            if str(error) != self._complained:
                self._complained = str(error)
                log.error("%s cannot be used, the former certificate stays: %s", self._files.cert, error)
            return
        self._read, self._complained = found, ""
        log.info("took over the new certificate in %s", self._files.cert)

    def _signature(self) -> list[tuple[int, int, int]]:
        files = self._files
        stats = [os.stat(path) for path in (files.cert, files.key, files.ca) if path]
        return [(stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in stats]

    def _make(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        files = self._files
        expires_at = _expiry(files.cert)
        kind = ssl.SSLContext if self._nodes else NodesContext
        server, client = kind(ssl.PROTOCOL_TLS_SERVER), kind(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = False       # nodes are told by what their certificates say of the cluster
        for context in (server, client):
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.load_cert_chain(files.cert, files.key or None, password=_no_password)
            if files.ca:
                context.load_verify_locations(files.ca)
        if files.ca:
            server.verify_mode = ssl.CERT_OPTIONAL
        if self._nodes is not None:
            server.sni_callback = self._choose
        self._expires_at = expires_at       # only now: until here, the former certificate may stay
        return server, client

    def _choose(self, connection: ssl.SSLObject, asked_for: str | None, context: ssl.SSLContext) -> None:
        if asked_for == NODES_NAME and self._nodes is not None:
            connection.context = self._nodes.server


def _expiry(path: str) -> float:
    from cryptography import x509  # only where there is TLS: it takes a while to load

    try:
        certificates = x509.load_pem_x509_certificates(Path(path).read_bytes())
    except ValueError:
        raise ssl.SSLError(f"{path} is no certificate in PEM") from None
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)


def _no_password() -> str:
    raise ssl.SSLError("the key is encrypted with a password; a node needs one that is not")


def node_uri(cluster: str, node_id: str) -> str:
    """What a node's certificate says of it. `EVERY_NODE` stands for each of them."""
    return f"fastkv://{quote(cluster, safe='')}/{quote(node_id, safe=EVERY_NODE)}"


def is_node(connection: ssl.SSLObject, cluster: str, node_id: str) -> bool:
    """Whether the other side of a connection between nodes has proved to be this one."""
    return _is_between_nodes(connection) and names_node(connection.getpeercert(), cluster, node_id)


def is_any_node(connection: ssl.SSLObject, cluster: str) -> bool:
    """Whether the other side of a connection between nodes has proved to be some node of this cluster."""
    certificate: Mapping[str, Any] = connection.getpeercert() or {}
    names = [name for kind, name in certificate.get("subjectAltName", ()) if kind == "URI"]
    return _is_between_nodes(connection) and any(name.startswith(node_uri(cluster, "")) for name in names)


def _is_between_nodes(connection: ssl.SSLObject) -> bool:
    """Whether the nodes' authority has judged the other side's certificate.

    A session that is resumed brings its certificate along, which the clients' authority may have. No node resumes one.
    """
    return isinstance(connection.context, NodesContext) and not connection.session_reused


def names_node(certificate: Mapping[str, Any] | None, cluster: str, node_id: str) -> bool:
    """Whether a certificate, as `SSLObject.getpeercert` describes it, was made for this node."""
    names = (certificate or {}).get("subjectAltName", ())
    return any(("URI", node_uri(cluster, who)) in names for who in (node_id, EVERY_NODE))


def common_name(certificate: Mapping[str, Any] | None) -> str:
    """Whom a certificate names; empty for none."""
    subject = (certificate or {}).get("subject", ())
    return next((str(value) for part in subject for name, value in part if name == "commonName"), "")
