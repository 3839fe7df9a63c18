"""docs/http.md says what the code does, and docs/failures.md which errors there are."""

import re

import pytest

from fastkv.api.http.admin import cluster
from fastkv.api.http.connection import protocol, server
from fastkv.api.http.connection.protocol import State
from fastkv.api.http.keys import scan
from tests import failures_page
from tests.api.http.error_codes import PACKAGE, raised

TEXT = (PACKAGE.parents[2] / "docs" / "http.md").read_text()


def test_every_error_is_documented_and_exists() -> None:
    assert raised() | {(500, "PROTOCOL_ERROR")} == failures_page.HTTP


@pytest.mark.parametrize("endpoint", cluster.ENDPOINTS)
def test_every_route_is_documented(endpoint: str) -> None:
    assert f"| `{endpoint}` |" in TEXT


@pytest.mark.parametrize("name", scan.LIST_PARAMS)
def test_every_parameter_is_documented(name: str) -> None:
    assert re.search(rf"^\| .*`{name}`", TEXT, re.MULTILINE)


def test_limits_are_those_of_the_code() -> None:
    assert f"at most {protocol.MAX_DISPATCHED} requests per connection" in TEXT
    for state, sentence in [
        (State.RECEIVING, "must arrive within"),
        (State.IDLE, "An idle connection is closed after"),
    ]:
        assert f"{sentence} {server.TIME_LIMITS_S[state]:.0f} s." in TEXT
