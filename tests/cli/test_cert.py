"""`fastkv cert`, and the options by which every command shows a certificate."""

from pathlib import Path

import pytest
from cryptography import x509

from fastkv.cli.local_cluster.secure import SecureFiles
from fastkv.net.chain import Chain
from tests.cli.in_process import run


def test_a_ca_a_node_and_a_client(tmp_path: Path) -> None:
    where = ("--dir", str(tmp_path / "certs"))
    config = tmp_path / "cluster.yaml"
    config.write_text("cluster: {name: shop, nodes: {a: '10.0.0.1:9001', b: 'db2:9001'}}")
    config.write_text(config.read_text() + "\nserver: {advertise_host: kv.example.com}")
    assert run("cert", "client", "alice", *where).stderr.startswith("error: ")
    assert run("cert", "ca", *where).exit_code == 0
    for arguments in (("node", "a", "--config", str(config), "--host", "db1.example.com"), ("client", "alice")):
        made = run("cert", *arguments, *where, "--json")
        assert made.exit_code == 0, made.stderr
        assert (tmp_path / "certs" / f"{arguments[1]}.key").exists()
    certificate = x509.load_pem_x509_certificate((tmp_path / "certs/a.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {"db1.example.com", "kv.example.com"} <= set(names.get_values_for_type(x509.DNSName))
    again = run("cert", "ca", *where, "--json")
    assert (again.exit_code, "CERTIFICATE_EXISTS" in again.stdout) == (1, True)
    stranger = run("cert", "node", "c", "--config", str(config), *where)
    assert "node 'c' not found" in stranger.stderr


@pytest.mark.parametrize(
    ("options", "says"),
    [
        (["--cert", "alice.crt"], "require --ca"),
        (["--ca", "system", "--key", "alice.key"], "requires --cert"),
        (["--ca", "nowhere.crt"], "No such file or directory"),
        (["--ca", __file__], "cannot load a certificate"),
    ],
)
def test_certificate_errors_are_reported_before_connecting(options: list[str], says: str) -> None:
    result = run("get", "k", *options)
    assert result.exit_code == 2
    assert says in result.stderr


@pytest.fixture
def cert(tmp_path: Path):
    def cert(command: str):
        return run("cert", *command.split(), "--dir", str(tmp_path))

    for command in ("ca", "node node-1 --cluster shop", "node * --cluster shop", "client alice"):
        assert cert(command).exit_code == 0
    (tmp_path / "old.crt").write_bytes((tmp_path / "ca.crt").read_bytes())
    return cert


@pytest.mark.parametrize(
    ("command", "holder"),
    [
        ("client ca", "a CA"),
        ("node ca", "a CA"),
        ("client old", "a CA"),
        ("client node-1", "the node fastkv://shop/node-1"),
        ("client nodes", "the node fastkv://shop/*"),
        ("node nodes --cluster shop", "the node fastkv://shop/*"),
        ("node node-1", "the node fastkv://shop/node-1"),       # without its cluster
        ("node alice", "the client alice"),
    ],
)
def test_the_certificate_of_another_holder_is_not_replaced(tmp_path: Path, cert, command: str, holder: str) -> None:
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    refused = cert(f"{command} --json")
    assert (refused.exit_code, "CERTIFICATE_EXISTS" in refused.stdout) == (1, True)
    assert f"belongs to {holder}," in refused.stdout
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.parametrize("is_corrupt", [False, True])
@pytest.mark.parametrize(
    ("command", "name"),
    [("client alice", "alice"), ("node node-1 --cluster shop --host a", "node-1"), ("node * --cluster shop", "nodes")],
)
def test_the_same_holder_gets_a_new_certificate(tmp_path: Path, cert, command: str, name: str, is_corrupt) -> None:
    before = (tmp_path / f"{name}.key").read_bytes()
    if is_corrupt:
        (tmp_path / f"{name}.crt").write_bytes(b"")
    assert cert(command).exit_code == 0
    assert (tmp_path / f"{name}.key").read_bytes() != before


def test_a_local_cluster_with_a_new_name_replaces_its_own_certificate(tmp_path: Path) -> None:
    for cluster in ("old", "new"):      # `fastkv cluster up --secure --clean` keeps the certificates
        SecureFiles(tmp_path).create(cluster, [])
    assert Chain(str(tmp_path / "nodes.crt"), "").uris == ["fastkv://new/*"]
