"""Reservations are bounded, are served in order, and never wait for each other forever."""

import asyncio

import pytest

from fastkv.api import receive_budget
from fastkv.api.receive_budget import ReceiveBudget


def test_one_request_exceeds_the_budget_and_the_oldest_is_next():
    async def scenario():
        budget, granted = ReceiveBudget(100), asyncio.Queue()
        first, second, third, fourth = (budget.reserve(lambda name=name: granted.put_nowait(name)) for name in "1234")
        assert [each.update(50) for each in (first, second, fourth, third)] == [True, True, False, False]
        assert second.update(1000)
        assert budget.used_bytes == 2100
        second.release()
        assert (await granted.get(), third.is_waiting, fourth.is_waiting) == ("3", False, True)
        for each in (fourth, first, third):
            each.release()
        assert (budget.used_bytes, budget.turn) == (0, None)

    asyncio.run(scenario())


@pytest.mark.parametrize("is_complete", [False, True], ids=["stalled", "blocked"])
def test_a_request_that_makes_no_progress_loses_its_turn(monkeypatch, is_complete):
    async def scenario():
        budget, granted = ReceiveBudget(100), asyncio.Event()
        stuck, other = budget.reserve(pytest.fail), budget.reserve(granted.set)
        assert stuck.update(100)
        stuck.is_complete = is_complete
        assert not other.update(100)
        await asyncio.wait_for(granted.wait(), 60)
        assert not stuck.has_turn

    monkeypatch.setattr(receive_budget, "CHECK_S", 0.001)
    asyncio.run(scenario())
