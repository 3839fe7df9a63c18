"""Beyond loopback, the mirror needs a verified server, unless its settings say otherwise."""

from contextlib import contextmanager

import pytest

from fastkv.errors import ConfigError
from fastkv.net.ca import CertificateAuthority
from tests.net.remote import REMOTE, isolated_network, needs_namespace
from tests.storage.postgres.mirrors import opened
from tests.storage.postgres.server import Server

pytestmark = [pytest.mark.e2e, needs_namespace]


@pytest.fixture(scope="module")
def remote():
    with isolated_network():
        made = Server()
        try:
            made.listen_on(REMOTE)
            yield made
        finally:
            made.remove()


@pytest.fixture(autouse=True)
def empty_home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))


@contextmanager
def refused(cause):
    with pytest.raises(ConfigError, match=f"{cause}.*storage.postgres.ssl_mode"):
        yield


@pytest.mark.parametrize("variables", [{}, {"PGSSLMODE": "prefer"}, {"PGSSLMODE": "allow"}])
def test_there_is_no_fallback_to_plain_text(remote, monkeypatch, variables):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert opened(remote, "s").check_access() == ""
    assert opened(remote, "s", host="localhost").check_access() == ""
    with refused("SSL was required"):
        opened(remote, "s", host=REMOTE).check_access()


def test_libpqs_address_counts_instead_of_the_name(remote, monkeypatch):
    monkeypatch.setenv("PGHOSTADDR", REMOTE)
    with refused("SSL was required"):
        opened(remote, "s", host="localhost").check_access()


def test_a_trusted_network_is_declared(remote, monkeypatch):
    assert opened(remote, "s", host=REMOTE, ssl_mode="disable").check_access() == ""
    monkeypatch.setenv("PGSSLMODE", "disable")
    assert opened(remote, "s", host=REMOTE).check_access() == ""


def test_the_servers_certificate_is_verified(remote, tmp_path, monkeypatch):
    certificate = CertificateAuthority.create(tmp_path / "own", "own", days=1).node("c", "db", [REMOTE], days=1)
    CertificateAuthority.create(tmp_path / "other", "other", days=1)
    with remote.encrypted(certificate):
        with refused("root certificate"):
            opened(remote, "s", host=REMOTE).check_access()
        assert opened(remote, "s", host=REMOTE, ssl_mode="require").check_access() == ""
        monkeypatch.setenv("PGSSLROOTCERT", str(tmp_path / "other/ca.crt"))
        with refused("certificate verify failed"):
            opened(remote, "s", host=REMOTE).check_access()
        monkeypatch.setenv("PGSSLROOTCERT", str(tmp_path / "own/ca.crt"))
        assert opened(remote, "s", host=REMOTE).check_access() == ""
