"""The problems that a node reports about itself."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fastkv.service.reports.status_reports import _version_problem
from fastkv.version import __version__
from tests.server.node_status import LEADING


@pytest.mark.parametrize(
    ("release", "version", "is_reported"), [("0.6.0", 10, True), ("0.6.0", 11, False), (__version__, 10, False)]
)
def test_a_follower_says_to_finalize_first_if_its_leader_keeps_a_version_below_11(release, version, is_reported):
    peers = {"node-2": SimpleNamespace(release=release)}
    problem = _version_problem(replace(LEADING, leader="node-2", peers=peers, cluster_version=version))
    assert ("finalize first" in problem) == is_reported
