"""The console lists the shards, links to their consoles, and edits their keys."""

from __future__ import annotations

import pytest

from tests.console.actions import opened
from tests.shards.deployment import Deployment

pytestmark = pytest.mark.e2e


def test_the_table_of_shards(page, tmp_path):
    with Deployment(tmp_path, settings={"console": {"writes": True}}) as deployment:
        (first,), (second,) = deployment.start(a=1, b=1)
        page.go(f"{first.http_url}/console#cluster")
        page.until_text("#shards", "8192")
        assert page.texts("#shards td") == ["serving", "node-1", "0-8191", "serving", "node-1", "8192-16383"]
        assert page.js("document.querySelector('#shards tr:last-child a').href") == f"{second.http_url}/console"
        first.put("{b}here", "v"), second.put("{a}there", "on the second")
        opened(page, first, "keys?key={a}there")
        page.until_text("#listing-note", "1 key on shard a")
        page.until_text("#value", "on the second")
        for number in range(3):     # the first overview refreshes the value anyway
            second.put("{a}there", f"change {number}")
            page.until_text("#value", f"change {number}")
        page.click("[data-role=edit]")
        page.fill("#edited", "edited here")
        page.click("#value [type=submit]")
        page.until_text("#value pre", "edited here")
        assert second.get("{a}there")[1]["value"] == "edited here"
        opened(page, first, "cluster")
        second.kill()
        page.until_text("#shards", "unreachable")
        page.until_text("#problems", "b is unreachable")
