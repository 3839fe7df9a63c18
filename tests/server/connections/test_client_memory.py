"""Sweeps of the clients' buffers are paced, but not while the memory grows."""

import mmap
from contextlib import closing
from types import SimpleNamespace

import pytest

from fastkv.config.memory_budget import MIB, MemoryBudget
from fastkv.server.connections import client_memory

pytestmark = pytest.mark.interpreted


def test_growing_memory_ends_the_pause_after_a_slow_sweep(monkeypatch):
    state = SimpleNamespace(now_s=0.0, sweeps=0)

    def slow_connections():
        state.now_s, state.sweeps = state.now_s + 1, state.sweeps + 1
        return []

    def sweeps_after_a_check():
        state.now_s += 0.1
        memory.check()
        return state.sweeps

    monkeypatch.setattr(client_memory, "time", SimpleNamespace(monotonic=lambda: state.now_s))
    budget = SimpleNamespace(pressure_bytes=0, client_bytes=32 * MIB)
    with (
        closing(client_memory.ClientMemory(budget, slow_connections, 5)) as memory,
        mmap.mmap(-1, 64 * MIB, mmap.MAP_PRIVATE) as buffers,
    ):
        assert [sweeps_after_a_check() for _ in range(2)] == [1, 1]
        buffers.write(bytes(len(buffers)))
        assert sweeps_after_a_check() == 2


def test_large_replies_wait_for_clients_that_read_and_displace_those_that_do_not(monkeypatch):
    state = SimpleNamespace(now_s=0.0, unread=100 * MIB)
    client = SimpleNamespace(get_extra_info=str, abort=lambda: setattr(state, "unread", 0))

    def admits_a_second_later(*, read):
        state.now_s, state.unread = state.now_s + 1, state.unread - read
        memory.check()
        return memory.admit_reply(1)

    monkeypatch.setattr(client_memory, "time", SimpleNamespace(monotonic=lambda: state.now_s))
    with closing(client_memory.ClientMemory(MemoryBudget(256 * MIB), lambda: [(state.unread, client)], 5)) as memory:
        monkeypatch.setattr(memory, "_used_bytes", lambda: 170 * MIB)
        assert [admits_a_second_later(read=10 * MIB) for _ in range(7)] == [False] * 6 + [True]
        state.unread = 40 * MIB     # replies that are still being encoded hide the progress at first
        assert [admits_a_second_later(read=mib * MIB) for mib in (0, -30, 10, 10, 20)] == [False] * 4 + [True]
        assert memory.evicted == 0
        state.unread = 100 * MIB
        assert [admits_a_second_later(read=1000) for _ in range(4)] == [False, False, False, True]
        assert memory.evicted == 1


@pytest.mark.parametrize(("freed_mib", "evicted"), [(20, 0), (2, 1)])
def test_freed_memory_is_released_before_a_client_is_disconnected(monkeypatch, freed_mib, evicted):
    budget, client = MemoryBudget(256 * MIB), SimpleNamespace(get_extra_info=str, abort=lambda: None)
    used = [budget.pressure_bytes + 10 * MIB]
    monkeypatch.setattr(client_memory.malloc_tuning, "release_freed_memory", lambda: used.append(-freed_mib * MIB))
    with closing(client_memory.ClientMemory(budget, lambda: [(100 * MIB, client)], 5)) as memory:
        monkeypatch.setattr(memory, "_used_bytes", lambda: sum(used))
        memory.check()
        assert memory.evicted == evicted
