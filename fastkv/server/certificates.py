"""Loads the TLS certificates named in the configuration."""

import ssl

from fastkv.config import OFF, NodeConfig
from fastkv.errors import ConfigError
from fastkv.net.certificates import CertificateFiles, Certificates
from fastkv.net.tls import NodeTls


def load_tls(config: NodeConfig) -> NodeTls | None:
    """Return the node's TLS contexts, or None if TLS is off. Raise ConfigError if a file is unusable."""
    tls = config.tls
    if not tls.enabled:
        return None
    own = _files(tls.cert, tls.key, tls.ca)
    cert, key = (tls.cert, tls.key) if tls.peers.cert == OFF else (tls.peers.cert, tls.peers.key)
    between = _files(cert, key, tls.ca if tls.peers.ca == OFF else tls.peers.ca)
    nodes = _read(between)
    member = config.node_id if len(config.cluster.nodes) > 1 or config.cluster.join else ""
    return NodeTls(_read(own, nodes), nodes, not tls.required, config.cluster.name, member)


def _files(*paths: str) -> CertificateFiles:
    return CertificateFiles(*("" if path == OFF else path for path in paths))


def _read(files: CertificateFiles, nodes: Certificates | None = None) -> Certificates:
    try:
        return Certificates(files, nodes)
    except ssl.SSLError as error:
        both = f"{files.cert} with the key in {files.key}" if files.key else files.cert
        both += f" and the CA in {files.ca}" if files.ca else ""
        reason = getattr(error, "reason", None) or error        # only OpenSSL's own errors have a reason
        raise ConfigError(f"tls: the certificate in {both} cannot be used: {reason}") from None
    except OSError as error:
        raise ConfigError(f"tls: cannot read {error.filename or files.cert}: {error.strerror}") from None
