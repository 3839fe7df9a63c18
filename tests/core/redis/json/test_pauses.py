"""Every command pauses regularly, however many values it handles, and converts long strings in parts."""

import json
import random
import sys
import tracemalloc
from collections.abc import Iterator

import orjson
import pytest

from fastkv._core.json_bounds import PART_BYTES
from fastkv._core.state.apply import Table
from tests.core.redis.json.replies import reply_to
from tests.core.redis.local import LocalEngine

COUNT = 30_000
NUMBERS, ARRAYS, OBJECTS = list(range(1, COUNT)), [[1, 2]] * COUNT, {f"k{n}": {"a": True} for n in range(COUNT)}


class Steps:
    """The most lines of Python that run, and the most blocks of memory that are freed, between two pauses."""

    def __init__(self) -> None:
        self.lines = self.most_lines = self.most_freed = 0
        self.blocks = sys.getallocatedblocks()

    def count_line(self, *_: object) -> None:
        self.lines += 1

    def end_step(self) -> None:
        blocks = sys.getallocatedblocks()
        self.most_lines, self.most_freed = max(self.most_lines, self.lines), max(self.most_freed, self.blocks - blocks)
        self.lines, self.blocks = 0, blocks


@pytest.fixture
def steps() -> Iterator[Steps]:
    monitoring, counted = sys.monitoring, Steps()
    monitoring.use_tool_id(monitoring.PROFILER_ID, "steps")
    monitoring.register_callback(monitoring.PROFILER_ID, monitoring.events.LINE, counted.count_line)
    monitoring.register_callback(monitoring.PROFILER_ID, monitoring.events.JUMP, counted.count_line)
    monitoring.set_events(monitoring.PROFILER_ID, monitoring.events.LINE | monitoring.events.JUMP)
    yield counted
    monitoring.free_tool_id(monitoring.PROFILER_ID)


@pytest.mark.parametrize(("document", "command"), [
    (NUMBERS, "JSON.DEL k $[1:]"),
    (NUMBERS, "JSON.SET k $[*] 0"),
    (NUMBERS, "JSON.CLEAR k $[*]"),
    (NUMBERS, "JSON.NUMINCRBY k $[*] 1"),
    (NUMBERS, "JSON.GET k $[?(@>0)]"),
    (NUMBERS, "JSON.STRLEN k $[*]"),
    (NUMBERS, "JSON.DEBUG MEMORY k $[*]"),
    (NUMBERS, "EVAL return(redis.call('JSON.DEL',KEYS[1],'$[1:]')) 1 k"),
    (ARRAYS, "JSON.DEL k $..[0]"),
    (ARRAYS, "JSON.ARRTRIM k $[*] 1 1"),
    (ARRAYS, "JSON.TYPE k $[*]"),
    (OBJECTS, 'JSON.MERGE k $ {"k1":null}'),
    (OBJECTS, "JSON.OBJKEYS k"),
    (OBJECTS, "JSON.RESP k"),
    (OBJECTS, "JSON.GET k INDENT x"),
], ids=lambda each: each if isinstance(each, str) else "")  # fmt: skip
def test_no_step_grows_with_the_number_of_values(document: object, command: str, steps: Steps) -> None:
    engine = LocalEngine(duration_ms=600_000, tables=small_slices())
    engine("JSON.SET", "k", "$", orjson.dumps(document))
    steps.__init__()
    engine.on_pause = steps.end_step
    assert not engine(command).startswith(b"-")
    steps.end_step()
    assert steps.most_lines < COUNT // 2
    assert steps.most_freed < 3 * COUNT     # a number or a short text for each value, but no tuples of them


def small_slices() -> tuple[Table, Table]:
    return Table({}.get, slice_work=1 << 18), Table({}.get)


@pytest.mark.parametrize("ensure_ascii", [True, False])
def test_a_long_string_is_converted_in_parts(ensure_ascii: bool) -> None:
    text = "".join(random.Random(1).choices('a\\"/\né😀', k=10 * PART_BYTES))
    engine, pauses = LocalEngine(duration_ms=600_000, tables=small_slices()), []
    engine.on_pause = lambda: pauses.append(1)
    engine("JSON.SET", "k", "$", json.dumps([text], ensure_ascii=ensure_ascii))
    assert len(pauses) > 20
    assert reply_to(engine, "JSON.GET k") == orjson.dumps([text]).decode()
    assert reply_to(engine, "JSON.RESP k $[0]") == [text]
    assert reply_to(engine, "JSON.STRLEN k $[0]") == [len(text.encode())]


@pytest.mark.parametrize("command", ["JSON.NUMINCRBY k $[*] 1", "JSON.GET k $" + ".a['b']" * 2000], ids=len)
def test_a_short_text_takes_little_memory(command: str) -> None:
    engine = LocalEngine()
    engine("JSON.SET", "k", "$", json.dumps(NUMBERS[:4000]))
    tracemalloc.start()
    try:
        assert engine(command).startswith(b"$")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 4000 * 500


def test_clearing_an_array_and_its_only_number_leaves_it_empty() -> None:
    engine = LocalEngine()
    engine("JSON.SET", "k", "$", json.dumps([[5]] * 50))
    engine("JSON.CLEAR k $..*")
    assert json.loads(reply_to(engine, "JSON.GET k")) == [[]] * 50
