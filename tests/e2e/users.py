"""Starts a cluster with authentication, and changes its users."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import redis

import fastkv
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from fastkv.service.authentication import hash_token
from tests.e2e.credentials import PASSWORD, authorization
from tests.e2e.tls import context, settings
from tests.framework.cluster import Cluster, Node, eventually


def started(directory_factory: pytest.TempPathFactory, version: int, users: str = "ab") -> Iterator[Cluster]:
    """Yield three nodes with an administrator, and a user for each letter, who has the keys of that prefix."""
    directory = directory_factory.mktemp("followers")
    (directory / "admin").write_text(f"admin:{PASSWORD}\n")
    certs = directory / "certs"
    authority = CertificateAuthority.create(certs, "tests", days=1)
    authority.node(f"test-{directory.name}", WILDCARD_NODE, ["127.0.0.1"], days=1)
    extra = settings(certs, "") + f'auth: {{enabled: true, admin_file: "{directory / "admin"}"}}\n'
    with closing(Cluster(directory, 3, extra=extra)) as cluster:
        for node in cluster:
            node.tls, node.headers = context(certs), {"Authorization": authorization("admin")}
            node.start(environment={"KV_PROTOCOL_VERSION": str(version)})
        for node in cluster:
            eventually(lambda at=node: at.status().get("protocol_version") == version, within_s=60, what="a user")
        for name in users:
            change(cluster, set="role", name=name, read=[f"{name}/*"], write=[f"{name}/*"])
            add_user(cluster, name, name)
        yield cluster


def authority_of(node: Node) -> Path:
    return node.log_path.parent / "certs" / "ca.crt"


def as_admin(node: Node) -> fastkv.Client:
    options: dict[str, Any] = {"user": "admin", "password": PASSWORD, "follow_leader": False, "timeout": 60}
    return fastkv.connect(node.endpoint, tls=authority_of(node), **options)


def change(nodes: Cluster | list[Node], **asked: object) -> None:
    with as_admin(next(iter(nodes))) as kv:
        kv.admin({"do": "rules", **asked})


def add_user(cluster: Cluster, name: str, role: str) -> None:
    """Create a user with the token `NAME.secret`, and wait until every node knows it."""
    change(cluster, set="user", name=name, roles=[role])
    change(cluster, set="token", name=name, user=name, sha256=hash_token("secret"))
    for node in cluster:
        eventually(lambda at=node: name in at.request("GET", "/cluster/access")[1].get("tokens", ()), within_s=60,
                   what="the token")  # fmt: skip


def connect(node: Node, name: str) -> fastkv.Client:
    token = f"{name}.secret"
    return fastkv.connect(node.endpoint, tls=authority_of(node), token=token, follow_leader=False, timeout=60)


def as_redis(node: Node, name: str) -> redis.Redis:
    options: dict[str, Any] = {"ssl": True, "ssl_ca_certs": str(authority_of(node)), "socket_timeout": 60}
    return redis.Redis("127.0.0.1", node.raft_port, password=f"{name}.secret", **options)
