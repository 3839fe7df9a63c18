"""Sweeps of the clients' buffers are paced, but not while the memory grows."""

from __future__ import annotations

import mmap
from contextlib import closing
from types import SimpleNamespace

from fastkv.config.memory_budget import MIB
from fastkv.server import client_memory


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
        closing(client_memory.ClientMemory(budget, slow_connections)) as memory,
        mmap.mmap(-1, 64 * MIB, mmap.MAP_PRIVATE) as buffers,
    ):
        assert [sweeps_after_a_check() for _ in range(2)] == [1, 1]
        buffers.write(bytes(len(buffers)))
        assert sweeps_after_a_check() == 2
