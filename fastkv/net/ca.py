"""A certificate authority (CA) stored in a directory, for development and for clusters that have no other CA.

Anyone who has the CA key can issue a node certificate. Keep it on one well-administered machine, never on a node.
"""

import ipaddress
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from fastkv.net.certificates import WILDCARD_NODE, node_uri
from fastkv.net.chain import is_issuer, uris_of
from fastkv.support.fsync import write_durably

_PublicKey = ec.EllipticCurvePublicKey

CA_CERT, CA_KEY = "ca.crt", "ca.key"
LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
SHARED_CERT_NAME = "nodes"
"""The base file name of the `WILDCARD_NODE` certificate; a shell would expand `*`."""
BACKDATE = timedelta(hours=1)
"""Certificates are backdated by this much, for machines whose clocks are behind."""
EARLIEST_DATE = datetime(2025, 1, 1, tzinfo=UTC)
"""A clock that shows an earlier date is wrong."""
LONGEST_SERVER_VALIDITY = timedelta(days=825)
"""Safari, and other programs that use Apple's TLS library, reject a server certificate that is valid for longer."""


class CertificateAuthority:
    """A CA certificate and key in a directory. Use `create` or `open` to get an instance."""

    def __init__(self, directory: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._directory = directory
        self._certificate = certificate
        self._key = key

    @classmethod
    def create(cls, directory: Path, name: str, days: int) -> CertificateAuthority:
        """Create a CA. Raise FileExistsError if one exists, because replacing it would invalidate its certificates."""
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in (directory / CA_KEY, directory / CA_CERT):
            if path.exists():
                raise FileExistsError(f"{path} already exists; replacing it would invalidate its certificates")
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _name(name)
        builder = (
            _certificate_builder(subject, subject, key.public_key(), days, is_ca=True)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(signs=True), critical=True)
        )
        authority = cls(directory, builder.sign(key, hashes.SHA256()), key)
        write_durably(directory / CA_KEY, _key_pem(key), 0o600)
        write_durably(directory / CA_CERT, authority._certificate.public_bytes(serialization.Encoding.PEM), 0o644)
        return authority

    @classmethod
    def open(cls, directory: Path) -> CertificateAuthority:
        """Load the CA in a directory. Raise OSError if its files are missing, and ValueError if they are invalid."""
        bundle = x509.load_pem_x509_certificates((directory / CA_CERT).read_bytes())
        key = serialization.load_pem_private_key((directory / CA_KEY).read_bytes(), password=None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(f"{directory / CA_KEY} is not an EC private key; create a CA with `fastkv cert ca`")
        own = [each for each in bundle if each.public_key() == key.public_key()]    # during a rotation, there are two
        if not own:
            raise ValueError(f"{directory / CA_KEY} is not the key of any certificate in {directory / CA_CERT}")
        return cls(directory, own[0], key)

    def node(self, cluster: str, node_id: str, hosts: Iterable[str], days: int) -> Path:
        """Issue a node certificate for the host names and addresses that clients use, and return its path."""
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(node_uri(cluster, node_id))]
        names += map(_host, dict.fromkeys([*hosts, *LOCAL_HOSTS]))
        uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        return self._issue(SHARED_CERT_NAME if node_id == WILDCARD_NODE else node_id, names, uses, days)

    def client(self, name: str, days: int) -> Path:
        """Issue a client certificate and return its path."""
        return self._issue(name, [], [ExtendedKeyUsageOID.CLIENT_AUTH], days)

    def path_of(self, name: str) -> Path:
        """Return the path of an issued certificate. `name` may also be a relative path without `.crt`."""
        path = self._directory / f"{name}.crt"
        return path if path.exists() else self._new_path(name)

    def _new_path(self, name: str) -> Path:
        return self._directory / f"{name.replace('/', '%2F')}.crt"

    def renew(self, name: str, days: int, *, if_needed: bool = False) -> bool:
        """Reissue NAME.crt with the same key and names, and return whether it was reissued.

        With `if_needed`, do so only if it is not valid yet, if half of its validity has passed, or if it is valid for
        longer than both `days` and `LONGEST_SERVER_VALIDITY`. Raise ValueError if this CA has no such certificate.
        """
        path = self.path_of(name)
        if not path.exists():
            raise ValueError(f"{path} not found: create it with `fastkv cert node` or `fastkv cert client`")
        old = x509.load_pem_x509_certificate(path.read_bytes())
        key = old.public_key()
        if path.name == CA_CERT or not is_issuer(self._certificate, old) or not isinstance(key, _PublicKey):
            raise ValueError(f"{path} is not a node or client certificate from the CA in {self._directory}")
        validity = old.not_valid_after_utc - old.not_valid_before_utc
        too_long = validity > max(LONGEST_SERVER_VALIDITY, timedelta(days=days) + BACKDATE)
        now = datetime.now(UTC)
        is_from_future = EARLIEST_DATE < now < old.not_valid_before_utc
        if if_needed and not too_long and not is_from_future and now < old.not_valid_before_utc + validity / 2:
            return False
        builder = _certificate_builder(old.subject, old.issuer, key, days)
        for extension in old.extensions:
            if not isinstance(extension.value, x509.SubjectKeyIdentifier):
                builder = builder.add_extension(extension.value, extension.critical)
        write_durably(path, builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM), 0o644)
        return True

    def _issue(
        self, name: str, names: list[x509.GeneralName], uses: list[x509.ObjectIdentifier], days: int
    ) -> Path:
        """Generate a key, sign its certificate, and write both files, replacing each atomically.

        Raise FileExistsError if the files belong to a CA, or to another node or client.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        builder = (
            _certificate_builder(_name(name), self._certificate.subject, key.public_key(), days)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False
            )
        )
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256())
        path = self._new_path(name)
        _check_replaceable(path, certificate)
        write_durably(path.with_suffix(".key"), _key_pem(key), 0o600)
        write_durably(path, certificate.public_bytes(serialization.Encoding.PEM), 0o644)
        return path


def _check_replaceable(path: Path, new: x509.Certificate) -> None:
    """Raise FileExistsError if `path` has another holder's certificate. CAs, nodes and clients share the names."""
    try:
        old = x509.load_pem_x509_certificate(path.read_bytes())
    except (FileNotFoundError, ValueError):     # an invalid file is of no use to its holder
        return
    if _holder(old) != _holder(new):
        raise FileExistsError(
            f"{path} belongs to {_holder(old)}, not to {_holder(new)}; use another name, or move it and its key away"
        )


def _holder(certificate: x509.Certificate) -> str:
    if any(isinstance(each.value, x509.BasicConstraints) and each.value.ca for each in certificate.extensions):
        return "a CA"
    if uris := uris_of(certificate):
        return f"the node {uris[0]}"
    return f"the client {certificate.subject.rfc4514_string().removeprefix('CN=')}"


def _certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: _PublicKey, days: int, *, is_ca: bool = False
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    # A CA is never renewed, so it must remain usable if this machine's clock turns out to be wrong.
    earliest, latest = sorted([now, EARLIEST_DATE if is_ca else now])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(earliest - BACKDATE)
        .not_valid_after(latest + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs, key_cert_sign=signs, crl_sign=signs, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
