"""Reads what a node reports about its certificate files: the names in them, and what expires first.

Import this module only if TLS is used, because importing `cryptography` is slow.
"""

import ssl
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm


@dataclass(frozen=True, slots=True, order=True)
class Expiry:
    """When a certificate expires, as a Unix timestamp, and which certificate it is."""

    at: float
    what: str


class Chain:
    """A certificate file and the CA bundle used with it. Raises OSError or ssl.SSLError for unusable files."""

    def __init__(self, cert: str, ca: str) -> None:
        try:
            presented = x509.load_pem_x509_certificates(Path(cert).read_bytes())
        except ValueError:
            raise ssl.SSLError(f"{cert} is not a valid PEM certificate") from None
        trusted = _without_superseded(_load_bundle(ca)) if ca else []
        issuers = _issuers(presented, trusted)
        self.uris = uris_of(presented[0])
        """The URIs among the subject alternative names of the first certificate."""
        self._required = [_expiry(each, "certificate", cert) for each in presented]
        self._required += [_expiry(each, "CA certificate", ca) for each in issuers]
        self._trusted = [_expiry(each, "CA certificate", ca) for each in trusted]
        if trusted:
            self._required.append(max(self._trusted))       # after it, no certificate can be verified

    @property
    def expiry(self) -> Expiry:
        """The first expiry that can make a handshake fail.

        Any CA may have signed a client's certificate, so all count. The exception is an expired CA that neither signed
        this chain nor is the last in the bundle, because bundles keep retired CAs.
        """
        now = time.time()
        return min([*self._required, *(each for each in self._trusted if each.at > now)])


def is_issuer(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Return whether `issuer` signed `certificate`. Names are not enough: a new CA often has the old CA's name."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def _load_bundle(path: str) -> list[x509.Certificate]:
    """Return the certificates in a file, except those that only OpenSSL can parse, such as some old public roots."""
    begin = b"-----BEGIN CERTIFICATE-----"
    found = []
    for block in Path(path).read_bytes().split(begin)[1:]:
        try:
            found.append(x509.load_pem_x509_certificate(begin + block))
        except (ValueError, x509.InvalidVersion):
            continue
    return found


def _without_superseded(bundle: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Drop each CA certificate that was reissued with the same name and key and a later expiry."""
    return [
        old for old in bundle
        if not any(
            new.subject == old.subject and new.not_valid_after_utc > old.not_valid_after_utc
            and new.public_key() == old.public_key()
            for new in bundle
        )
    ]  # fmt: skip


def _issuers(presented: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Return the trusted certificates that signed the presented ones, directly or through each other."""
    chain = list(presented)
    for certificate in chain:       # grows while it is iterated
        chain += [each for each in trusted if each not in chain and is_issuer(each, certificate)]
    return chain[len(presented) :]


def uris_of(certificate: x509.Certificate) -> list[str]:
    """Return the URIs among a certificate's subject alternative names."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        return []
    return names.get_values_for_type(x509.UniformResourceIdentifier)


def _expiry(certificate: x509.Certificate, kind: str, path: str) -> Expiry:
    subject = certificate.subject.rfc4514_string()
    return Expiry(certificate.not_valid_after_utc.timestamp(), f"{kind} {subject!r} in {path}")
