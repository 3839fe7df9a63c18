"""`timeout` closes the same connections as in Redis."""

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, eventually

pytestmark = pytest.mark.e2e

PATIENCE_S = 60


def test_only_idle_clients_are_closed_on_every_node(tmp_path: Path) -> None:
    def connect(commands: bytes) -> socket.socket:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", second.raft_port), PATIENCE_S))
        connection.sendall(commands)
        return connection

    def names() -> set[str]:
        assert active.ping()
        return {each["name"] for each in admin.client_list()} - {""}

    with Cluster(tmp_path, 2, extra="server: {redis_timeout_s: 5min}") as cluster, ExitStack() as stack:
        first, second = cluster
        first.start()
        second.start(environment={"KV_REDIS_TIMEOUT": "0"})
        cluster.leader()
        admin, active = stack.enter_context(redis_client(first)), stack.enter_context(redis_client(second))
        assert [each.config_get("timeout")["timeout"] for each in (admin, active)] == ["300", "0"]
        for value, reason in (("-1", "between 0 and 2147483647 inclusive"), ("1s", "parsed into an integer")):
            with pytest.raises(redis.ResponseError, match=reason):
                admin.config_set("timeout", value)

        active.client_setname("active")
        waiting = {"blocked": "BLPOP q 0", "subscriber": "SUBSCRIBE c", "monitor": "MONITOR"}
        idle = {"idle": "GET k", "queueing": "MULTI"}
        for name, command in (waiting | idle).items():
            connect(f"CLIENT SETNAME {name}\r\n{command}\r\n".encode())
        silent = connect(b"")
        eventually(lambda: names() == {"active", *waiting, *idle}, within_s=PATIENCE_S, what="all clients")
        assert admin.config_set("TIMEOUT", 3)
        eventually(lambda: not names() & idle.keys(), within_s=PATIENCE_S, what="the idle clients to be closed")
        assert names() == {"active", *waiting}
        assert silent.recv(1) == b""
