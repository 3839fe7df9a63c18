"""JSON documents in the value pane."""

import pytest

from tests.console.actions import choose, opened, search
from tests.console.browser import Page
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.mark.sample
def test_an_edited_document_stays_one_and_keeps_its_ttl(cluster: Cluster, page: Page) -> None:
    def save(text: str) -> None:
        page.fill("#edited", text)
        page.click("#value button[type=submit]")

    with raw_redis(node := cluster.followers()[0]) as call:
        call("JSON.SET", "document", "$", '{"n": 9223372036854775807}')
        call("EXPIRE", "document", 1000)
        opened(page, node)
        search(page, "document", "1 key")
        choose(page, "document")
        page.until_text("#value", "JSON document")
        page.until_text("#value pre", "9223372036854775807")
        page.click("#value [data-role=edit]")
        page.until("document.querySelector('#edited')")
        save('{"n": }')
        page.until_text("#value", "invalid JSON at line 1 column 7")
        save('{"n": 1.0, "<b>": 2}')
        page.until_text("#value pre", "<b>")
        assert (call("JSON.GET", "document"), call("TTL", "document") > 0) == (b'{"n":1.0,"<b>":2}', True)

        page.click("#value [data-role=edit]")
        page.until("document.querySelector('#edited')")
        call("JSON.SET", "document", "$.n", 3)
        save("[]")
        page.until_text("#value", "Nothing was changed")
        assert call("JSON.GET", "document", "n") == b"3"
        call("DEL", "document")
