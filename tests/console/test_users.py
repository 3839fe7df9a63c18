"""The page of an idle node that requires authentication."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import fastkv
from tests.console.actions import PASSWORD, authorization
from tests.console.browser import Page
from tests.framework.cluster import Cluster, Node, eventually

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start one node with the users `admin` and `reader`, who lacks the `status` permission."""
    directory = tmp_path_factory.mktemp("users")
    (directory / "admin").write_text(f"admin:{PASSWORD}\n")
    with Cluster(directory, 1, extra=f'auth: {{enabled: true, admin_file: "{directory / "admin"}"}}\n') as cluster:
        (node,) = cluster
        node.headers = authorization("admin")
        cluster.start()
        eventually(lambda: "admin" in node.request("GET", "/cluster/access")[1].get("users", ()), what="a user")
        with fastkv.connect(node.endpoint, user="admin", password=PASSWORD, connect_timeout=10) as kv:
            kv.admin({"do": "rules", "set": "role", "name": "reader", "read": ["*"]})
            kv.admin({"do": "rules", "set": "user", "name": "reader", "roles": ["reader"], "password": PASSWORD})
            kv.put("greeting", "hello")
        yield node


def sign_in(page: Page, node: Node, user: str) -> None:
    page.call("Network.enable")
    page.call("Network.setExtraHTTPHeaders", headers=authorization(user))
    page.go(f"http://127.0.0.1:{node.http_port}/console")
    page.until_text("#user", f"Signed in as {user}")


def test_a_missing_permission_is_named(page: Page, secured: Node) -> None:
    sign_in(page, secured, "reader")
    banner = page.until_text("#banners", "Cannot show the cluster")
    assert "status" in banner
    assert "not responding" not in banner
    page.until_text("#live-text", "Permission denied")
    page.until_text("#list", "greeting")
    assert page.texts("h2") == ["Keys"]


def test_the_ticks_of_an_axis_are_distinct_and_exact(page: Page, secured: Node) -> None:
    sign_in(page, secured, "admin")
    page.until_text("#live-text", "Live")
    ticks = "#throughput text[text-anchor=end]"
    page.until(f"document.querySelector('{ticks}')")
    labels = [float(text) for text in page.js(f"[...document.querySelectorAll('{ticks}')].map(e => e.textContent)")]
    assert labels[1] >= 1
    assert labels == [labels[1] * number for number in range(len(labels))]
