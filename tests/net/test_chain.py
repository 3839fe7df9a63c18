"""Intermediate CAs, the expiry of a whole chain, renewal, and a client that reloads its files."""

import asyncio
import shutil
import socket
import ssl
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fastkv.client.tls import ClientTls
from fastkv.loadgen.tls import LoadTls, TlsSocket
from fastkv.net import ca
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import CertificateFiles, Certificates
from fastkv.net.listener import listen
from tests.net.echo import Echo, ask, certificates


def intermediate(directory: Path, days: int) -> CertificateAuthority:
    """Create a CA that is signed by a root which is in no file."""
    key, root = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    builder = ca._certificate_builder(ca._name("intermediate"), ca._name("root"), key.public_key(), days)
    certificate = builder.add_extension(x509.BasicConstraints(True, 0), True).sign(root, hashes.SHA256())
    (directory / "ca.crt").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return CertificateAuthority(directory, certificate, key)


def trust(directory: Path, days: float) -> None:
    """Put another CA with the same name first in the directory's bundle."""
    CertificateAuthority.create(directory / "other", "ca", days)  # type: ignore[arg-type]
    (directory / "ca.crt").write_bytes((directory / "other/ca.crt").read_bytes() + (directory / "ca.crt").read_bytes())


def test_an_intermediate_is_accepted_as_the_ca(tmp_path: Path) -> None:
    authority = intermediate(tmp_path, 30)
    authority.node("c", "node-1", [], 30)
    authority.client("alice", 30)
    node = certificates(tmp_path)
    assert node.verification_error == ""

    def load_generator(port: int) -> None:
        with TlsSocket(socket.create_connection(("127.0.0.1", port)), LoadTls(f"{tmp_path}/ca.crt")):
            pass

    async def main() -> None:
        listener = await listen(Echo, ["127.0.0.1"], 0, certificates=node)
        port = listener.sockets[0].getsockname()[1]
        client = ClientTls(tmp_path / "ca.crt", (tmp_path / "alice.crt", tmp_path / "alice.key"))
        assert await ask(port, b"hello ", client.context()) == b"hello alice"
        await asyncio.to_thread(load_generator, port)
        listener.close()
        await listener.wait_closed()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("own_days", "other_days", "left"),
    [(5, 100, 5), (100, 5, 5), (100, -0.01, 50), (-0.01, 100, 0)],
    ids=["own CA", "clients' CA", "retired CA", "expired own CA"],
)
def test_the_expiry_includes_cas(tmp_path: Path, own_days: int, other_days: float, left: int) -> None:
    CertificateAuthority.create(tmp_path, "ca", own_days).node("c", "node-1", [], 50)
    trust(tmp_path, other_days)
    node = certificates(tmp_path)
    assert node.days_left == left
    named = [warning.partition(" expire")[0] for warning in node.warnings]
    assert named == ([] if left == 50 else [f"CA certificate 'CN=ca' in {tmp_path}/ca.crt"])


def test_a_failed_reload_is_reported(tmp_path: Path) -> None:
    CertificateAuthority.create(tmp_path, "ca", 50).node("c", "node-1", [], 50)
    node = Certificates(CertificateFiles(f"{tmp_path}/node-1.crt", f"{tmp_path}/node-1.key"))
    (tmp_path / "node-1.key").write_text("half of a k")
    asyncio.run(node.reload_if_changed())
    assert "cannot reload certificate" in node.warnings[0]


def test_renewal_keeps_the_key_and_names_during_a_ca_rotation(tmp_path: Path) -> None:
    CertificateAuthority.create(tmp_path, "ca", 900).node("c", "node-1", [], 0)
    trust(tmp_path, 900)
    authority = CertificateAuthority.open(tmp_path)
    assert authority.renew("node-1", 100, if_needed=True)
    assert not authority.renew("node-1", 200, if_needed=True)
    node = certificates(tmp_path)
    assert (node.days_left, node.uris, node.verification_error) == (100, ["fastkv://c/node-1"], "")
    with pytest.raises(ValueError, match="not a node or client certificate from the CA"):
        CertificateAuthority.open(tmp_path / "other").renew("../node-1", 100)


def test_a_client_keeps_its_certificate_while_a_renewal_is_incomplete(tmp_path: Path) -> None:
    authority = CertificateAuthority.create(tmp_path, "ca", 1)
    authority.client("alice", 1)
    authority.client("renewed", 1)
    client = ClientTls(tmp_path / "ca.crt", (tmp_path / "alice.crt", tmp_path / "alice.key"))
    first = client.context()
    (tmp_path / "renewed.key").replace(tmp_path / "alice.key")
    assert client.context() is first
    shutil.copy(tmp_path / "renewed.crt", tmp_path / "alice.crt")
    assert first is not client.context() is client.context()
    with pytest.raises(FileNotFoundError):
        ClientTls("", None)     # not the working directory
    given = ssl.create_default_context()
    assert ClientTls(given, None).context() is given
