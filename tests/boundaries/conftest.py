"""A real node for boundary arguments. Each test also checks that the node has logged no failure."""

import re

import pytest

from fastkv.testing import TemporaryCluster

FAILURE = re.compile(r"Traceback|Z (error|critical) |runtime error|Exception ignored")
"""Python's reports, and those of the debug build's sanitizer."""


@pytest.fixture(scope="module")
def cluster():
    with TemporaryCluster(1, etcd=True) as running:
        yield running


@pytest.fixture
def node(cluster):
    (node,) = cluster.nodes
    start = node.log_path.stat().st_size
    yield node
    logged = node.log_path.read_bytes()[start:].decode(errors="replace")
    if FAILURE.search(logged):
        cluster.kill(node)      # it may have crashed, and the next test needs it
        cluster.restart(node)
        pytest.fail(f"the node has logged a failure:\n{logged[-6000:]}")
