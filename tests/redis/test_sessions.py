"""The sessions of docs/redis.md survive `kill -9` of the leader, also for a request that comes at that moment."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from flask import Flask, session

from tests.framework.cluster import Cluster, running_cluster

pytestmark = pytest.mark.e2e

PAGE = (Path(__file__).parents[2] / "docs" / "redis.md").read_text()
SECTION = PAGE.split("## Django and Flask sessions")[1].split("\n## ")[0]
IN_DJANGO, IN_FLASK = re.findall(r"```python\n(.*?)```", SECTION, flags=re.DOTALL)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Three nodes, to which the name `fastkv` leads: first to the leader."""
    # The failover must end within the retries that the documented client settings allow.
    with running_cluster(tmp_path, extra="raft: {election_timeout_ms: 1000}\n") as started:
        ports = [node.raft_port for node in (started.leader(), *started.followers())]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port)) for port in ports]
        resolve = socket.getaddrinfo

        def getaddrinfo(host: Any, *more: Any, **named: Any) -> Any:
            return found if host == "fastkv" else resolve(host, *more, **named)

        monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
        yield started


def test_sessions_of_flask(cluster: Cluster) -> None:
    app = Flask(__name__)
    exec(IN_FLASK, {"app": app})

    @app.get("/")
    def count() -> str:
        session["visits"] = session.get("visits", 0) + 1
        return str(session["visits"])

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(2)] == ["1", "2"]
    cluster.leader().kill()
    assert [browser.get("/").text for _ in range(2)] == ["3", "4"]


def test_sessions_of_django(cluster: Cluster) -> None:
    import django
    from django.conf import settings

    said: dict[str, Any] = {}
    exec(IN_DJANGO, said)
    settings.configure(CACHES=said["CACHES"], SESSION_ENGINE=said["SESSION_ENGINE"])
    django.setup()
    from django.contrib.sessions.backends.cache import SessionStore

    begun = SessionStore()
    begun["user"] = "ann"
    begun.save()
    cluster.leader().kill()
    assert SessionStore(begun.session_key)["user"] == "ann"
