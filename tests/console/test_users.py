"""The page of an idle node that requires authentication."""

from collections.abc import Iterator

import pytest

from tests.console.actions import listed, log_in, run_command
from tests.console.browser import Page
from tests.framework.clients import PASSWORD
from tests.framework.cluster import Node
from tests.framework.security import add_user, change, running_secure_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start one node with the users `admin` and `reader`, who may only read two prefixes."""
    with running_secure_cluster(tmp_path_factory.mktemp("users"), 1, tls=False) as (node,):
        add_user([node], "reader", password=PASSWORD, read=["app:*", {"keys": "web/*", "db": 1}])
        node.put("app:greeting", "hello"), node.put("secret", "unseen"), node.put("web/page?db=1", "html")
        yield node


def test_a_user_starts_at_a_readable_prefix_without_errors(page: Page, secured: Node) -> None:
    log_in(page, secured, "reader", PASSWORD)
    listed(page, "app:", "1 key")
    page.until_text("#live-text", "Live")
    assert (page.text("#user"), page.text("#failure")) == ("Logged in as reader", "")
    assert page.texts("#views a") == ["Keys", "Command"]
    assert page.texts("#readable a") == ["app:*", "web/* in db 1"]
    page.click("#readable a:last-child")
    page.until_text("#list", "page")
    page.click("#to-command")
    assert run_command(page, "GET secret").startswith("(error) NOPERM")
    assert [each["response"]["status"] for each in page.events("Network.responseReceived")].count(403) == 0


def test_logging_out_forgets_the_password_and_all_that_was_shown(page: Page, secured: Node) -> None:
    log_in(page, secured, "admin", "wrong")
    page.until_text("#login-note", "Cannot log in")
    log_in(page, secured, "admin", PASSWORD)
    page.click("#to-command")
    assert run_command(page, "GET secret") == '"unseen"'
    page.click("#logout")
    page.until("document.querySelector('#login')?.checkVisibility()")
    assert "unseen" not in page.js("document.body.textContent")
    assert "secret" not in page.js("JSON.stringify(sessionStorage)")
    assert page.js("fetch('cluster/overview', {headers: {'X-Fastkv-Console': 1}}).then((r) => r.status)") == 401


def test_a_token_logs_in_until_it_is_removed(page: Page, secured: Node) -> None:
    add_user([secured], "guest", read=["*"])
    log_in(page, secured, "", " guest.secret ")
    page.until_text("#list", "app:greeting")
    change([secured], remove="token", name="guest")
    page.until_text("#login-note", "Cannot log in")
    assert page.texts("h2") == ["Log in"]


def test_the_ticks_of_an_axis_are_distinct_and_exact(page: Page, secured: Node) -> None:
    log_in(page, secured, "admin", PASSWORD)
    page.until_text("#live-text", "Live")
    ticks = "#throughput text[text-anchor=end]"
    page.until(f"document.querySelector('{ticks}')")
    labels = [float(text) for text in page.js(f"[...document.querySelectorAll('{ticks}')].map(e => e.textContent)")]
    assert labels[1] >= 1
    assert labels == [labels[1] * number for number in range(len(labels))]
