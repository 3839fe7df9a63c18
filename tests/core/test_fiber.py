"""Calls that pause on a stack of their own."""

import gc
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv._core.fiber import Fiber
from fastkv._core.state.apply import Table


class Held:
    pass


def pausing(table, steps, log):
    try:
        for step in range(steps):
            log.append(step)
            table.count_sorted(1 << 20)
    finally:
        log.append("end")
    return steps


def test_fibers_take_turns():
    table, log = Table({}.get), []
    first, second = Fiber(pausing, table, 2, log), Fiber(pausing, table, 1, log)
    assert [table.run(fiber) for fiber in (first, second, first, second, first)] == [False, False, False, True, True]
    assert (log, first.result, second.result) == ([0, 0, 1, "end", "end"], 2, 1)


def test_an_exception_reaches_the_caller():
    with pytest.raises(ZeroDivisionError):
        Table({}.get).run(Fiber(divmod, 1, 0))


def test_a_cancelled_call_is_unwound():
    table, log = Table({}.get), []
    fiber = Fiber(pausing, table, 5, log)
    table.run(fiber)
    fiber.cancel()
    assert log == [0, "end"]


def test_an_ended_fiber_keeps_nothing_alive():
    held = Held()
    reference = weakref.ref(held)
    assert Table({}.get).run(Fiber(lambda argument: argument, held))
    del held
    gc.collect()
    assert reference() is None


def test_each_thread_has_its_own_workers():
    table = Table({}.get)
    assert table.run(Fiber(int))
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(table.run, Fiber(int)).result()
