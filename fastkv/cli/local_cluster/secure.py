"""The certificates and the administrator of `fastkv cluster up --secure`, which are kept in the data directory."""

import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fastkv.support.fsync import write_durably

USER = "admin"
CA_DAYS = 3650
NODE_DAYS = 365


@dataclass(frozen=True)
class SecureFiles:
    """The paths of a secure local cluster's certificates and password."""

    directory: Path

    @property
    def ca(self) -> Path:
        """The CA certificate."""
        return self.directory / "ca.crt"

    @property
    def password(self) -> Path:
        """The file with the administrator's password."""
        return self.directory / "admin.password"

    @property
    def _admin_file(self) -> Path:
        return self.directory / "first-user"

    @property
    def were_used(self) -> bool:
        """Whether a start with --secure has served the data beside these files."""
        return self._admin_file.exists()

    def forget_use(self) -> None:
        """Reset `were_used`, after the data was removed. The CA and the password stay."""
        self._admin_file.unlink(missing_ok=True)

    def settings(self, certificate: str = "nodes") -> dict[str, Any]:
        """Return the `tls` and `auth` sections of the configuration."""
        cert, key = (str(self.directory / f"{certificate}.{kind}") for kind in ("crt", "key"))
        return {
            "tls": {"ca": str(self.ca), "cert": cert, "key": key},
            "auth": {"enabled": True, "admin_file": str(self._admin_file)},
        }

    def environment(self, endpoints: str) -> dict[str, str]:
        """Return the variables with which a client connects as the administrator."""
        return {
            "FASTKV_ENDPOINTS": endpoints,
            "FASTKV_CA": str(self.ca),
            "FASTKV_USER": USER,
            "FASTKV_PASSWORD_FILE": str(self.password),
        }

    def create(self, cluster: str, hosts: Iterable[str], *, is_shard: bool = False) -> None:
        """Issue the nodes' certificate. Create the CA and the password, unless an earlier start has done so.

        Raises OSError if a file cannot be written, and ValueError if the existing CA is invalid.
        """
        from fastkv.net.ca import SHARED_CERT_NAME, CertificateAuthority
        from fastkv.net.certificates import WILDCARD_NODE

        if self.ca.exists():
            authority = CertificateAuthority.open(self.directory)
        else:
            authority = CertificateAuthority.create(self.directory, "fastkv local cluster", CA_DAYS)
        authority.path_of(SHARED_CERT_NAME).unlink(missing_ok=True)     # it may name an earlier cluster
        issued = authority.node(cluster, WILDCARD_NODE, hosts, NODE_DAYS)
        for suffix in (".crt", ".key") if is_shard else ():     # a certificate names one cluster
            issued.with_suffix(suffix).replace(self.directory / f"{cluster}{suffix}")
        if not self.password.exists():
            write_durably(self.password, f"{secrets.token_hex(16)}\n".encode(), 0o600)
        write_durably(self._admin_file, f"{USER}:".encode() + self.password.read_bytes(), 0o600)
