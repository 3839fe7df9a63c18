"""The console shows each database's size and quota, and names the cause of refused writes."""

import pytest

from tests.e2e.capacity import MIB, fill_disk, on_small_disks
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually

pytestmark = pytest.mark.e2e


def test_a_reached_quota_and_a_full_disk_are_named(page, tmp_path):
    with on_small_disks(tmp_path, [128 * MIB]) as cluster, redis_client(node := cluster.leader(), db=1) as connection:
        connection.config_set("maxmemory", MIB)
        connection.set("large", bytes(2 * MIB))
        page.go(f"http://127.0.0.1:{node.http_port}/console")
        page.until_text("#space", "(200%)")
        row = page.texts("#space li:last-child > *")
        assert row == ["db 1", "1 key", "2.00 MiB of 1.00 MiB (200%)", ""]
        assert page.on("#space .bad [role=meter]", "e.firstChild.offsetWidth / e.offsetWidth") == 1
        page.until_text("#problems p", "database 1 has reached its quota")
        assert "eviction policy" in page.text("#problems p + p")
        assert page.on("#problems", "e.offsetTop") < page.on("#tiles", "e.offsetTop")
        before = page.on("#disks [role=meter]", "+e.ariaValueNow")

        def is_named():
            fill_disk(node.data_path / "other")
            return node.metric("disk_full") and "the disk is full" in page.text("#problems")

        eventually(is_named, what="the banner")
        page.until(f"document.querySelector('#disks [role=meter]').ariaValueNow > {before}")
        assert "enlarge the disk" in page.text("#problems")
