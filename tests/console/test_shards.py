"""The console lists the shards, and links to their consoles."""

from __future__ import annotations

import pytest

from tests.shards.deployment import Deployment

pytestmark = pytest.mark.e2e


def test_the_table_of_shards(page, tmp_path):
    with Deployment(tmp_path) as deployment:
        (first,), (second,) = deployment.start(a=1, b=1)
        page.go(f"{first.http_url}/console")
        page.until_text("#shards", "8192")
        assert page.texts("#shards td") == ["serving", "node-1", "0-8191", "serving", "node-1", "8192-16383"]
        assert page.js("document.querySelector('#shards tr:last-child a').href") == f"{second.http_url}/console"
        second.kill()
        page.until_text("#shards", "unreachable")
        page.until_text("#banners", "b is unreachable")
