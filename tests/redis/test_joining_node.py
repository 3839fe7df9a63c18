"""A node that has not received the cluster's users yet does not reject valid credentials."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.e2e.credentials import PASSWORD, authorization
from tests.e2e.tls import context, settings
from tests.framework.cluster import Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]


def test_a_password_is_retried_until_the_node_has_joined(tmp_path: Path) -> None:
    (tmp_path / "admin").write_text(f"admin:{PASSWORD}\n")
    certs = tmp_path / "certs"
    authority = CertificateAuthority.create(certs, "tests", days=1)
    authority.node(f"test-{tmp_path.name}", WILDCARD_NODE, ["127.0.0.1"], days=1)
    extra = settings(certs, "") + f'auth: {{enabled: true, admin_file: "{tmp_path / "admin"}"}}\n'
    with closing(Cluster(tmp_path, 2, extra=extra)) as cluster:
        first, joining = cluster
        joining.tls, joining.headers = context(certs), {"Authorization": authorization("admin")}

        def log_in(password: str) -> type[Exception] | None:
            with redis.Redis(
                "127.0.0.1", joining.raft_port, username="admin", password=password, ssl=True,
                ssl_ca_certs=str(certs / "ca.crt"), socket_timeout=60, retry=Retry(NoBackoff(), 0),
            ) as client:  # fmt: skip
                try:
                    client.ping()
                except redis.RedisError as error:
                    return type(error)
            return None

        joining.start()
        eventually(lambda: "serves the binary protocol" in joining.log_text(), within_s=60, what="the node to listen")
        assert log_in(PASSWORD) is redis.BusyLoadingError
        assert joining.get("key")[0] == 503

        first.start()
        eventually(lambda: log_in(PASSWORD) is None, within_s=60, what="the password to be accepted")
        eventually(lambda: log_in("wrong") is redis.AuthenticationError, within_s=60, what="a final refusal")
