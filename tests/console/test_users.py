"""The page of an idle node that requires authentication."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.console.browser import Page
from tests.framework.clients import PASSWORD, Login
from tests.framework.cluster import Node
from tests.framework.security import add_user, running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start one node with the users `admin` and `reader`, who lacks the `status` permission."""
    with running_secure_cluster(tmp_path_factory.mktemp("users"), 1, tls=False) as (node,):
        add_user([node], "reader", password=PASSWORD, read=["*"])
        node.put("greeting", "hello")
        yield node


def sign_in(page: Page, node: Node, user: str) -> None:
    page.call("Network.enable")
    page.call("Network.setExtraHTTPHeaders", headers=Login(user, PASSWORD).headers)
    page.go(f"{node.http_url}/console", final=f"{node.http_url}/console{'#keys' * (user != 'admin')}")
    page.until_text("#user", f"Signed in as {user}")


def test_a_missing_permission_is_named(page: Page, secured: Node) -> None:
    sign_in(page, secured, "reader")
    banner = page.until_text("#failure", "Cannot show the cluster")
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
