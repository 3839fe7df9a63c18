"""Only root and the node's own user count as its operator."""

import os
import socket
from contextlib import contextmanager

import pytest

from fastkv.net.peer_address import is_operator
from tests.net.users import OTHER, ROOT, as_user

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="changing the user needs root")

NODE = 10001


@contextmanager
def connected(uid, listen="127.0.0.1", connect="127.0.0.1"):
    """Yield a user's socket, and the `get_extra_info` of the server's end."""
    family = {host: socket.AF_INET6 if ":" in host else socket.AF_INET for host in (listen, connect)}
    with socket.create_server((listen, 0), family=family[listen]) as server:
        with as_user(uid):
            client = socket.socket(family[connect])
        with client:
            client.connect((connect, server.getsockname()[1]))
            with server.accept()[0] as accepted:
                yield client, {"peername": accepted.getpeername(), "sockname": accepted.getsockname()}.get


@pytest.mark.parametrize("hosts", [("127.0.0.1", "127.0.0.1"), ("127.0.0.1", "::ffff:127.0.0.1"), ("::1", "::1")])
@pytest.mark.parametrize(("uid", "expected"), [(ROOT, True), (NODE, True), (OTHER, False)])
def test_the_owner_of_the_socket_decides(hosts, uid, expected):
    with connected(uid, *hosts) as (_, get_extra_info), as_user(NODE):
        assert is_operator(get_extra_info) == expected


def test_a_closed_socket_is_not_taken_for_roots():
    with connected(OTHER) as (client, get_extra_info):
        client.close()
        assert not is_operator(get_extra_info)
