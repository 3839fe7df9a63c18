"""The console shows each site's state and lag."""

import pytest

from tests.sites.two_sites import kill, two_sites

pytestmark = pytest.mark.e2e


def test_the_table_of_sites(page, tmp_path):
    with two_sites(tmp_path, 1) as sites:
        page.go(f"{sites.a[0].http_url}/console#cluster")
        page.until_text("#sites", "standby")
        assert page.texts("#sites td")[:4] == ["active", "1 of 1", "0.00 s", "standby"]
        page.until_text("#members", "site b")
        kill(sites.b)
        page.until_text("#sites", "0 of 1")
        assert float(page.texts("#sites td")[-1].removesuffix(" s")) > 0


def test_a_node_without_a_leader_does_not_vouch_for_the_active_site(page, tmp_path):
    with two_sites(tmp_path, 1) as sites:
        page.go(f"{sites.b[0].http_url}/console#cluster")
        page.until_text("#sites", "standby")
        kill(sites.a)
        page.until_text("#sites", "active?")
