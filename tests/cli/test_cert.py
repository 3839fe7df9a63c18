"""`fastkv cert`, and the options by which every command shows a certificate."""

from pathlib import Path

import pytest
from cryptography import x509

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
