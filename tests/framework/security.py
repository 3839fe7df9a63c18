"""Clusters with TLS and authentication, and their users."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from fastkv.chaos.local.polling import eventually
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from fastkv.service.access.authentication import hash_token
from tests.framework.clients import ADMIN, ANONYMOUS, Login, binary_client, certificates, tls_context
from tests.framework.cluster import Cluster, Node

CERTIFIED_ADMIN = Login(certificate="admin")


def tls_settings(directory: Path) -> dict[str, str]:
    """Create the certificates of the cluster in `directory` and of its administrator. Return the `tls` section."""
    certs = directory / "certs"
    authority = CertificateAuthority.create(certs, "tests", days=90)
    authority.node(f"test-{directory.name}", WILDCARD_NODE, ["127.0.0.1"], days=90)
    authority.client("admin", days=90)
    return {"ca": f"{certs}/ca.crt", "cert": f"{certs}/nodes.crt", "key": f"{certs}/nodes.key"}


def secure_cluster(
    directory: Path, nodes: int = 3, *, tls: bool = True, auth: bool = True, settings: Mapping[str, Any] = {},
    **options: Any,
) -> Cluster:  # fmt: skip
    """Return a cluster that is not started yet. The requests of its `Node` objects are the administrator's."""
    settings = dict(settings)
    if tls:
        settings["tls"] = tls_settings(directory) | settings.get("tls", {})
    if auth:
        (directory / "admin").write_text(f"{ADMIN.name}:{ADMIN.password}\n")
        settings["auth"] = {"enabled": True, "admin_file": str(directory / "admin")} | settings.get("auth", {})
    cluster = Cluster(directory, nodes, settings=settings, **options)
    for node in cluster:
        node.headers = ADMIN.headers if auth else {}
        if tls:
            node.tls = tls_context(node, CERTIFIED_ADMIN if settings["tls"].get("verify_clients") else ANONYMOUS)
    return cluster


@contextmanager
def running_secure_cluster(directory: Path, nodes: int = 3, **options: Any) -> Iterator[Cluster]:
    """Start a `secure_cluster`, wait until each node knows the administrator, and kill the nodes on exit."""
    with secure_cluster(directory, nodes, **options) as cluster:
        cluster.start()
        _wait_for([node for node in cluster if node.headers], "users", "admin")
        yield cluster


def authority(node: Node) -> CertificateAuthority:
    return CertificateAuthority.open(certificates(node))


def change(nodes: Iterable[Node], **request: object) -> None:
    """Set or remove a user, a role or a token, through the first of the nodes."""
    with binary_client(next(iter(nodes))) as kv:
        kv.admin({"do": "rules", **request})


def add_user(cluster: Iterable[Node], name: str, role: str = "", *, password: str = "", **grants: object) -> None:
    """Create a user with the token `NAME.secret`, and wait until each node knows it.

    Without `role`, the user gets a new role of the same name with the `grants`.
    """
    if not role:
        change(cluster, set="role", name=name, **grants)
    change(cluster, set="user", name=name, roles=[role or name], **({"password": password} if password else {}))
    change(cluster, set="token", name=name, user=name, sha256=hash_token("secret"))
    _wait_for(cluster, "tokens", name)


def _wait_for(nodes: Iterable[Node], kind: str, name: str) -> None:
    eventually(lambda: all(name in node.request("GET", "/cluster/access")[1].get(kind, ()) for node in nodes))
