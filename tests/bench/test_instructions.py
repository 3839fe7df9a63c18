"""A request costs no more instructions than recorded."""

import json

import pytest

from bench.cluster import instructions
from fastkv import compiled

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.may_skip]

TOLERANCE = 1.1
ROUNDS = 40
"""On a busy machine, most rounds include the messages of a tick."""


@pytest.mark.long
@pytest.mark.timeout(1500)
def test_no_count_has_grown(tmp_path):
    recorded = json.loads(instructions.RECORDED.read_text()).get(instructions.python_build())
    if recorded is None:
        pytest.skip(f"no counts for Python {instructions.python_build()}: run bench.cluster.instructions --record")
    assert compiled.IN_USE, "run `python setup.py build_ext --inplace`"

    def is_low_enough(load, role, count):
        return count <= TOLERANCE * recorded[load][role]

    try:
        measured = list(instructions.measure(instructions.LOADS, tmp_path, is_low_enough=is_low_enough, rounds=ROUNDS))
    except instructions.TooSlowError as error:
        pytest.skip(str(error))
    grown = {
        f"{load}, {role}": f"{count:,} instead of {recorded[load][role]:,}"
        for load, counts in measured
        for role, count in counts.items()
        if not is_low_enough(load, role, count) or count < recorded[load][role] / 2     # or it has counted nothing
    }
    assert not grown, "if this is intended, run: python -m bench.cluster.instructions --record"


def test_a_high_count_is_a_result_only_if_enough_rounds_had_no_tick():
    def lowest(*rounds):
        given = [instructions.Round({"leader": count * instructions.REQUESTS}, has_tick) for count, has_tick in rounds]
        return instructions.lowest_counts("SET", given, lambda load, role, count: count <= 100)["leader"]

    assert lowest((120, False), (110, False), (130, True), (115, False)) == 110
    assert lowest((120, True), (100, True), (90, False)) == 100
    with pytest.raises(instructions.TooSlowError, match="only 2 rounds of SET"):
        lowest((120, False), (110, True), (130, True), (115, False))
