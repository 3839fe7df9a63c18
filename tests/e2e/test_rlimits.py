"""A node lives within `ulimit -d` and `ulimit -v`, which also count memory that it has only reserved."""

import resource
from contextlib import contextmanager

import pytest
import redis

from tests.e2e.capacity import MIB
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually
from tests.framework.security import secure_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.needs("prlimit")]

MEMBERS = 60_000


@contextmanager
def limited_node(directory, limit):
    """Run a node with authentication and the etcd port, which need the most threads and memory."""
    limits = "limits: {request_duration_ms: 60000, request_timeout_ms: 60000}"
    with secure_cluster(directory, 1, tls=False, extra=limits, etcd=True) as (node,):
        node.start(wrap=("prlimit", f"--stack={8 * MIB}", limit))
        eventually(lambda: "initial administrator" in node.log_text() or not node.running, within_s=60, what="a user")
        assert node.running, node.log_text()
        yield node
        assert "Traceback" not in node.log_text()


@pytest.mark.parametrize("limit", [f"--data={256 * MIB}", pytest.param(f"--as={1024 * MIB}", marks=pytest.mark.long)])
def test_large_commands_and_logins_fit_into_the_smallest_limit(tmp_path, limit):
    places = [part for i in range(MEMBERS) for part in (i % 170, i % 80, f"place:{i}")]
    with limited_node(tmp_path, limit) as node, redis_client(node) as connection:
        for number in range(3):
            assert connection.geoadd(f"places:{number}", places) == MEMBERS
            assert connection.set(f"large:{number}", bytes(7 * MIB))
        with pytest.raises(redis.AuthenticationError, match="invalid username-password"):
            connection.execute_command("AUTH", "admin", "wrong")


@pytest.mark.long
def test_a_login_without_enough_memory_is_not_called_a_wrong_password(tmp_path):
    with limited_node(tmp_path, f"--data={256 * MIB}") as node, redis_client(node) as connection:
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (100 * MIB, 256 * MIB))
        with pytest.raises(redis.RedisError, match="try again"):
            connection.ping()
        eventually(lambda: "Argon2 is out of memory" in node.log_text(), within_s=60, what="a warning")
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (256 * MIB, 256 * MIB))
        with redis_client(node) as second:
            assert second.ping()
