"""The list of keys as it changes: what is marked, what goes, and how long keys last."""

import asyncio
import json
import subprocess
import sys

import pytest

import fastkv
from fastkv.client.leases import _write_lease_op
from fastkv.codec import LeaseOp
from fastkv.wire.requests import MAX_LEASE_ID
from tests.console.actions import MARKUP, opened, search
from tests.console.browser import Page
from tests.framework.cluster import Node, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def state_of(page: Page, shown: str) -> list[str]:
    """How the list marks a key, and what it says of it; empty where it is not listed."""
    found: list[str] = page.js(
        f"(row => row ? [row.className, ...[...row.querySelectorAll('small')].map(e => e.textContent)] : [])("
        f"[...document.querySelectorAll('#list li')].find(e => e.title === {shown!r}))"
    )
    return found


def until_state(page: Page, shown: str, *state: str) -> None:
    eventually(
        lambda: [part for part in state if part not in " ".join(state_of(page, shown))] == [],
        within_s=60, what=f"{shown} to be {state}, and not {state_of(page, shown)}",
    )  # fmt: skip


@pytest.mark.sample
def test_the_list_is_live_and_shows_remaining_ttls(node: Node, page: Page) -> None:
    odd = "live/" + MARKUP.decode()
    with fastkv.connect(node.endpoint) as kv:
        lease = kv.grant(3000)
        kv.put("live/leased", "v", lease=lease)
        kv.put("live/stays", "v")
        opened(page, node)
        search(page, "live/", "2 keys")
        until_state(page, "live/leased", "lease, 50 min left")
        assert state_of(page, "live/stays")[:2] == ["", ""]
        kv.put(odd, "v", ttl=1000)
        until_state(page, odd, "changed", "17 min left")
        kv.put("live/stays", "again")
        until_state(page, "live/stays", "changed", "5 B")
        kv.put("live/short", "v", ttl=8)
        until_state(page, "live/short", "gone", "expired")
        kv.delete("live/stays")
        until_state(page, "live/stays", "gone", "deleted")
        page.until_text("#listing-note", "2 keys")
        page.until("![...document.querySelectorAll('#list li')].some(e => e.className)", "the marks to go")
        assert page.js("[...document.querySelectorAll('#list li')].map(e => e.title)") == [odd, "live/leased"]
    assert page.js("document.querySelectorAll('#view-keys img').length") == 0


def test_the_largest_lease_id_is_not_rounded(node: Node, page: Page) -> None:
    async def attach() -> None:
        async with fastkv.AsyncClient(node.endpoint) as kv:
            await _write_lease_op(kv, LeaseOp.GRANT_WITH_ID, MAX_LEASE_ID, 3_000_000, None)
            await kv.put("chosen/key", "v", lease=MAX_LEASE_ID)

    asyncio.run(attach())
    assert node.request("GET", "/kv/chosen/key")[1]["lease"] == MAX_LEASE_ID
    command = [sys.executable, "-m", "fastkv", "get", "chosen/key", "--json", "--endpoints", node.endpoint]
    assert json.loads(subprocess.check_output(command))["lease"] == MAX_LEASE_ID
    opened(page, node)
    search(page, "chosen/", "1 key")
    until_state(page, "chosen/key", "lease, 50 min left")
