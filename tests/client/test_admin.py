"""Changes of users and roles through the client."""

from __future__ import annotations

import asyncio

import pytest

import fastkv
from fastkv.errors import ChangeRefused
from tests.framework.clients import TIMEOUT_S

pytestmark = pytest.mark.e2e


def test_concurrent_changes_of_roles_all_take_effect(address: str) -> None:
    names = {f"concurrent-{number}" for number in range(10)}

    async def change_all(action: str) -> set[str]:
        async with fastkv.AsyncClient(address, timeout=TIMEOUT_S) as kv:
            await asyncio.gather(*(kv.admin({"do": "rules", action: "role", "name": name}) for name in names))
            return names.intersection((await kv.admin({"do": "access"}))["roles"])

    assert asyncio.run(change_all("set")) == names
    assert asyncio.run(change_all("remove")) == set()


def test_a_change_of_another_version_is_refused(address: str) -> None:
    with fastkv.connect(address) as kv, pytest.raises(ChangeRefused, match="changed concurrently"):
        kv.admin({"do": "rules", "set": "role", "name": "outdated", "if_version": 1 << 40})
