"""The real client library of each API, connected to one node with its TLS settings and a user's credentials."""

import socket
import ssl
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import fastkv
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from tests.fixtures.raw_client import RawClient
from tests.framework.cluster import Node, eventually

TIMEOUT_S = 60
PASSWORD = "pass.word: ü"


class Login(NamedTuple):
    """A client's credentials: a name and a password, a token, or the stem of a certificate's files."""

    name: str | None = None
    password: str | None = None
    token: str | None = None
    certificate: str | None = None

    @property
    def headers(self) -> dict[str, str]:
        if self.password:
            return {"Authorization": "Basic " + b64encode(f"{self.name}:{self.password}".encode()).decode()}
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}


ADMIN = Login("admin", PASSWORD)
ANONYMOUS = Login()
User = Login | str | None
"""A name stands for the token from `add_user`, and None for the administrator if the node requires credentials."""


def login_of(node: Node, user: User) -> Login:
    if user is None:
        return ADMIN if node.headers else ANONYMOUS
    return Login(token=f"{user}.secret") if isinstance(user, str) else user


def certificates(node: Node) -> Path:
    """Return the directory of the cluster's CA and of the certificates that it has issued."""
    return node.log_path.parent / "certs"


def tls_files(node: Node, login: Login = ANONYMOUS) -> list[str]:
    """Return the path of the CA, followed by those of the login's certificate and key if it has them."""
    own = [f"{login.certificate}.crt", f"{login.certificate}.key"] if login.certificate else []
    return [str(certificates(node) / name) for name in ("ca.crt", *own)]


def tls_context(node: Node, login: Login = ANONYMOUS) -> ssl.SSLContext:
    ca, *own = tls_files(node, login)
    context = ssl.create_default_context(cafile=ca)
    if own:
        context.load_cert_chain(*own)
    return context


def binary_options(node: Node, user: User = None) -> dict[str, Any]:
    """Return the arguments of `fastkv.connect` for TLS and the credentials."""
    login = login_of(node, user)
    ca, *own = tls_files(node, login)
    tls = {"tls": ca, "cert": tuple(own) or None} if node.tls else {}
    return {"user": login.name, "password": login.password, "token": login.token, **tls}


def binary_client(node: Node, user: User = None, **options: Any) -> fastkv.Client:
    """Return a client that stays at this node while the node serves."""
    defaults = {"follow_leader": False, "timeout": TIMEOUT_S, "connect_timeout": 10}
    return fastkv.connect(node.endpoint, **defaults | binary_options(node, user) | options)


def raw_client(node: Node, user: User = None) -> RawClient:
    """Return a connection of the binary protocol that has sent HELLO."""
    credentials = login_of(node, user).headers.get("Authorization", "").encode()
    return RawClient(node.raft_port, encode_hello_body(CLIENT_ROLE, "", "", credentials), node.tls)


def redis_client(node: Node, user: User = None, **options: Any) -> redis.Redis:
    """Return a client that repeats no command."""
    login = login_of(node, user)
    defaults = {"socket_timeout": TIMEOUT_S, "socket_connect_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
    defaults |= {"username": login.name, "password": login.password or login.token}
    if node.tls:
        files = zip(("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"), tls_files(node, login), strict=False)
        defaults.update(files, ssl=True)
    return redis.Redis("127.0.0.1", **{"port": node.raft_port} | defaults | options)


@contextmanager
def subscribed(client: redis.Redis, *channels: str, kind: str = "subscribe") -> Iterator[Any]:
    """Yield a subscriber whose subscriptions are confirmed, and close the client on exit."""
    with client, client.pubsub() as subscriber:
        getattr(subscriber, kind)(*channels)
        assert [subscriber.get_message(timeout=TIMEOUT_S)["type"] for _ in channels] == [kind] * len(channels)
        yield subscriber


def messages(subscriber: Any, count: int) -> list[bytes]:
    return [subscriber.get_message(timeout=TIMEOUT_S)["data"] for _ in range(count)]


def wait_until_closed(subscriber: Any) -> list[bytes]:
    """Return the messages that a subscriber gets before the node closes its connection."""
    found = []
    try:
        while True:
            message = subscriber.get_message(timeout=TIMEOUT_S)
            assert message is not None, "the connection is still open"
            found.append(message["data"])
    except redis.ConnectionError:
        return found


def cli_environment(node: Node, user: User = None) -> dict[str, str]:
    """Return the environment in which a `fastkv` command connects to this node."""
    login = login_of(node, user)
    values = {"ENDPOINTS": node.endpoint, "USER": login.name, "PASSWORD": login.password, "ACCESS_TOKEN": login.token}
    if node.tls:
        values.update(zip(("CA", "CERT", "CERT_KEY"), tls_files(node, login), strict=False))
    return {f"FASTKV_{name}": value for name, value in values.items() if value}


def wait_for_port(port: int) -> None:
    eventually(lambda: socket.create_connection(("127.0.0.1", port)), ignoring=OSError, what=f"port {port}").close()
