"""A node lives within `ulimit -d` and `ulimit -v`, which also count memory that it has only reserved."""

from __future__ import annotations

from contextlib import closing

import pytest
import redis

from fastkv.chaos.ports import free_ports
from tests.e2e.capacity import MIB
from tests.e2e.cluster import Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.needs("prlimit")]

MEMBERS = 60_000


@pytest.mark.parametrize("limit", [f"--data={256 * MIB}", pytest.param(f"--as={1024 * MIB}", marks=pytest.mark.long)])
def test_large_commands_and_logins_fit_into_the_smallest_limit(tmp_path, limit):
    (tmp_path / "admin").write_text("root:pass.word")
    extra = f'auth: {{enabled: true, admin_file: "{tmp_path / "admin"}"}}\nlimits: {{request_duration_ms: 60000}}'
    places = [part for i in range(MEMBERS) for part in (i % 170, i % 80, f"place:{i}")]
    with closing(Cluster(tmp_path, 1, extra=extra)) as cluster:
        (node,) = cluster
        node.start(wrap=("prlimit", f"--stack={8 * MIB}", limit), environment={"KV_ETCD_PORT": str(*free_ports(1))})
        eventually(lambda: "initial administrator" in node.log_text() or not node.running, within_s=60, what="a user")
        assert node.running, node.log_text()
        with redis.Redis("127.0.0.1", node.raft_port, username="root", password="pass.word") as connection:
            for number in range(3):
                assert connection.geoadd(f"places:{number}", places) == MEMBERS
                assert connection.set(f"large:{number}", bytes(7 * MIB))
            with pytest.raises(redis.AuthenticationError, match="invalid username-password"):
                connection.auth("wrong", "root")
        assert "Traceback" not in node.log_text()
