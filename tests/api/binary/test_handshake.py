"""The version of a connection. Only peers must support the oldest version in which a node runs."""

import pytest

from fastkv.api.binary.handshake import negotiate_version
from fastkv.wire.client import CLIENT_ROLE, PEER_ROLE, URGENT_PEER_ROLE, Hello, decode_hello, encode_hello_body


def hello(role, version, oldest=1):
    return Hello(version, role, "node-2", "demo", b"", oldest=oldest)


@pytest.mark.parametrize("version", [1, 7])
def test_a_client_may_announce_any_version(version):
    assert negotiate_version(hello(CLIENT_ROLE, version), 12, 12) == (version, "")


@pytest.mark.parametrize("in_log", [0, 1, 10, 11])
@pytest.mark.parametrize("oldest", [1, 11])
def test_new_nodes_accept_each_other_on_old_data(oldest, in_log):
    assert negotiate_version(hello(PEER_ROLE, 12, oldest), 12, in_log) == (12, "")


@pytest.mark.parametrize("role", [PEER_ROLE, URGENT_PEER_ROLE])
@pytest.mark.parametrize("in_log", [0, 10])
def test_a_peer_that_is_pinned_to_10_is_told_to_finalize_first(role, in_log):
    version, problem = negotiate_version(hello(role, 10), 12, in_log)
    assert version == 0
    assert problem.startswith("this node supports protocol versions 11 to 12, not versions 1 to 10; finalize first")


@pytest.mark.parametrize("version", [10, 11])
def test_a_peer_must_support_the_cluster_s_version(version):
    agreed, problem = negotiate_version(hello(PEER_ROLE, version), 12, 12)
    assert agreed == 0
    assert problem.startswith("this cluster uses protocol version 12, ")


def test_the_second_attempt_of_an_old_peer_gets_the_same_advice():
    """A node of 0.6 that is refused dials again with version 1, whose HELLO is shorter, and logs only that reply."""
    body = encode_hello_body(PEER_ROLE, "node-2", "demo", version=1)[:-2]
    assert "finalize first" in negotiate_version(decode_hello(body), 12, 10)[1]


def test_a_node_s_range_includes_the_version_in_any_log():
    """A node of 0.6 that has not received its first entry has version 1 there, and rejects a range without it."""
    assert decode_hello(encode_hello_body(PEER_ROLE, "node-2", "demo", version=12)).oldest == 1
