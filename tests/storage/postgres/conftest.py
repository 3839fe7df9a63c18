"""Fixtures for the tests of nodes that use PostgreSQL."""

import pytest

from tests.storage.postgres.server import PASSWORD


@pytest.fixture
def clean_server(server, monkeypatch):
    """Give nodes the password, and afterwards remove what the test has left on the server."""
    monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
    yield
    if not server.running:      # the test failed while it was stopped
        server.start()
    server.execute("DROP PUBLICATION IF EXISTS everything")
    server.execute('DROP SCHEMA IF EXISTS node_1, node_2, node_3, fastkv_pg_1, "primary" CASCADE')
    server.execute("DROP ROLE IF EXISTS element_reader")
