"""A script's fiber also pauses in the work that Lua does without the hook."""

import pytest

from fastkv._core.fiber import Fiber
from tests.core.redis.local import LocalEngine, words

OBJECTS = "local t = {} for i = 1, 5e5 * ARGV[1] do t[i] = {i} end"
LOG = "redis.log(redis.LOG_WARNING, 'mark')"


@pytest.fixture
def local():
    return LocalEngine(memory_bytes=2 << 30, duration_ms=120_000)


@pytest.mark.parametrize(
    ("preparation", "work"),
    [
        (OBJECTS, "return"),
        (OBJECTS, "return ('x'):rep(1e9)"),
        (OBJECTS, f"t = nil collectgarbage() {LOG}"),
        (OBJECTS, f"t = nil collectgarbage('step', 1e9) collectgarbage('step', 1e9) {LOG}"),
        ("local t = {} for i = 1, 3e5 * ARGV[1] do t[i] = i end", f"table.concat(t) {LOG}"),
        ("local text = ('x'):rep(3e7 * ARGV[1])", f"text:upper() {LOG}"),
    ],
    ids=["garbage", "garbage after an abort", "collect", "step", "concat", "upper"],
)
@pytest.mark.integration
def test_long_work_within_lua_pauses(local, caplog, preparation, work):
    def count_pauses(scale):
        marks = []
        caplog.clear()
        local.on_pause = lambda: marks.append(caplog.messages.count("Lua script: mark"))
        local("EVAL", f"{preparation} {LOG} {work}", 0, scale)
        assert caplog.messages.count("Lua script: mark") == 1 + work.count(LOG), "the script has ended early"
        return marks.count(1)

    # Pauses follow the clock, so a faster machine needs more work. Work that cannot pause fails at every scale.
    assert any(count_pauses(scale) > 2 for scale in (1, 2, 4, 8))
    assert local("EVAL", "return collectgarbage('count') < 8192", 0) == b":1\r\n"


@pytest.mark.integration
def test_a_script_that_is_cancelled_while_its_garbage_is_collected_affects_no_other(local, caplog):
    local.submit([words(["EVAL", f"{OBJECTS} {LOG}", 0, 4])])
    fiber = Fiber(local.executor.run, local.now_ms)
    while not caplog.messages:
        assert not local.table.run(fiber)
    assert not local.table.run(fiber)
    fiber.cancel()
    local.executor.remove(lambda job: True)
    assert local("EVAL", "return collectgarbage('count') < 8192", 0) == b":1\r\n"


def test_single_steps_finish_a_collection(local):
    script = """
        local weak = setmetatable({}, {__mode = 'v'})
        coroutine.wrap(function() weak[1] = {} end)()
        for cycle = 1, 2 do repeat until collectgarbage('step') end
        return #weak"""
    assert local("EVAL", script, 0) == b":0\r\n"
