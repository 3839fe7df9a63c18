"""The console shows each database's size and quota, and names the cause of refused writes."""

from __future__ import annotations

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
        row = page.texts("#space tr:last-child > *")
        assert (row[:2], row[3:]) == (["db 1", "noeviction"], ["2.00 MiB", "1.00 MiB (200%)", "0"])
        page.until_text("#banners", "quota")

        def is_named():
            fill_disk(node.data_path / "other")
            return node.metric("disk_full") and "the disk is full" in page.text("#banners")

        eventually(is_named, what="the banner")
