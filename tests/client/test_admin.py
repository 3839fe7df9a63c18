"""Changes of users and roles through the client."""

import asyncio
from unittest import mock

import pytest

import fastkv
from fastkv.client.admin import AdminMixin
from fastkv.errors import ChangeRefused
from fastkv.wire.client import CONCURRENT_CHANGE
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


def test_a_change_of_another_version_is_refused_without_a_retry(address: str) -> None:
    spy = mock.patch.object(AdminMixin, "_admin_once", autospec=True, side_effect=AdminMixin._admin_once)
    with spy as attempt, fastkv.connect(address) as kv, pytest.raises(ChangeRefused, match="changed concurrently"):
        kv.admin({"do": "rules", "set": "role", "name": "outdated", "if_version": 1 << 40})
    assert attempt.call_count == 1


def test_a_retry_gets_only_the_rest_of_the_time_limit(address: str) -> None:
    limits_s = []

    async def refuse_once(_client, _request, timeout_s):
        limits_s.append(timeout_s)
        if len(limits_s) > 1:
            return {}
        await asyncio.sleep(0.01)       # the loop's clock may count whole milliseconds
        raise ChangeRefused(CONCURRENT_CHANGE)

    with mock.patch.object(AdminMixin, "_admin_once", refuse_once), fastkv.connect(address) as kv:
        kv.admin({"do": "rules", "set": "role", "name": "retried"}, timeout=TIMEOUT_S)
    first_limit_s, second_limit_s = limits_s
    assert second_limit_s < first_limit_s <= TIMEOUT_S
