"""One console shows and changes all shards, with one login."""

import pytest

from tests.console.actions import fill_in, listed, log_in, opened, rows, run_command, search, select
from tests.framework.clients import ADMIN
from tests.framework.cluster import paused
from tests.shards.deployment import HIGH, LOW, Deployment

pytestmark = pytest.mark.e2e

SETTINGS = {"console": {"writes": True}, "limits": {"leader_wait_ms": 300}}


def test_all_shards_are_in_one_view(page, tmp_path):
    with Deployment(tmp_path, secure=True, settings=SETTINGS) as deployment:
        (first,), (second,) = deployment.start(a=1, b=1)
        with deployment.client() as kv:
            for key in (*(f"job:{number}" for number in range(30)), f"{LOW}here"):
                kv.put(key, "v")
            kv.put(f"{HIGH}there", "on the second", ttl=1000)
        page.call("Security.setIgnoreCertificateErrors", ignore=True)
        log_in(page, first, ADMIN.name, ADMIN.password)
        page.until_text("#tiles", "on 2 shards")
        assert page.texts("#tiles > div:is(:first-child, :nth-child(5)) dd:not(.sub)") == ["2 of 2", "32"]
        assert page.texts("#disks b") == ["node-1 on a", "node-1 on b"]

        page.click("#to-cluster")
        page.until("document.querySelector('#shards td')?.checkVisibility()")
        assert page.texts("#shards td") == ["serving", "node-1", "0-8191", "serving", "node-1", "8192-16383"]
        page.click("#shards tr:last-child a")
        page.until_text("#members", str(second.raft_port))
        page.click("#to-diagnosis")
        page.click("[data-report=usage]")
        page.until_text("#report-note", "32 keys. Select")
        page.click("[data-report=clients]")
        page.until_text("#report", "node-1 on b")

        page.click("#to-command")
        assert run_command(page, f"GET {HIGH}there") == '"on the second"'
        select(page, "#command-shard", "b")
        assert run_command(page, "KEYS *here") == f'1) "{HIGH}there"'
        assert run_command(page, f"GET {LOW}here") == '"v"'
        assert page.texts("#transcript small") == ["db 0", "db 0, shard b", "db 0"]

        page.click("#to-keys")
        listed(page, "", "32 keys")
        assert rows(page) == ["job: 30 keys", f"{HIGH}there string · 13 B", f"{LOW}here string · 1 B"]
        search(page, f"{HIGH}th", "1 key")
        page.press("ArrowDown")
        page.until_text("#value", "on the second")
        second.put(f"{HIGH}there?ttl=1000", "changed")
        page.until_text("#value", "changed")
        fill_in(page, "rename", f"{LOW}here")
        page.until_text("#editor .bad", "a key with this name exists")
        page.fill("#editor [name=name]", f"{LOW}moved")
        page.press("Enter")
        page.until_text("#value h3", "moved")
        moved = first.get(f"{LOW}moved")[1]
        assert (moved["value"], moved["ttl"] > 0, second.get(f"{HIGH}there")[0]) == ("changed", True, 404)

        search(page, "job:", "30 keys")
        page.click("#delete-all")
        page.click("#editor [data-role=Delete]")
        page.until_text("#editor .note", "Deleted 30 keys.")
        assert first.health()["status"] == "ok"
        assert second.request("GET", "/tree?shard=b")[1]["entries"] == []


@pytest.mark.long
def test_a_shard_without_a_leader_and_then_dead_is_named_and_the_others_work(page, tmp_path):
    with Deployment(tmp_path, settings=SETTINGS) as deployment:
        (first,), second = deployment.start(a=1, b=3)
        first.put(f"k{LOW}", "v"), first.put(f"k{HIGH}", "v")
        opened(page, first, "keys?q=k")
        listed(page, "k", "2 keys")
        for node in second.followers():
            node.kill()
        page.until_text("#listing-note", "2 keys, possibly stale: no leader")
        page.until("document.querySelector('#problems').textContent.includes('Shard b: There is no leader')")
        with paused(survivor := next(node for node in second if node.running)):
            page.until_text("#listing-note", "At least 1 key; shard b is unavailable")
        survivor.kill()
        page.until("document.querySelector('#problems').textContent.includes('b is unreachable')")
        assert rows(page) == [f"k{LOW} string · 1 B"]
        page.click("#to-overview")
        page.until_text("#tiles", "on 1 of 2 shards")
        page.click("#to-command")
        assert "shard b" in run_command(page, f"GET k{HIGH}")
        assert run_command(page, f"GET k{LOW}") == '"v"'
        page.click("#to-keys")
        page.click("#delete-all")
        page.click("#editor [data-role=Delete]")
        page.until_text("#editor .bad", "Deleted 1 key; shard b is unavailable.")
        page.press("Escape")
        second.start()
        page.until_text("#list", f"k{HIGH}")
