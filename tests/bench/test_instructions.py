"""A request costs no more instructions than recorded."""

from __future__ import annotations

import json

import pytest

from bench.cluster import instructions
from fastkv import compiled

pytestmark = [pytest.mark.e2e, pytest.mark.alone, pytest.mark.may_skip]

TOLERANCE = 1.1
ROUNDS = 40
"""On a busy machine, most rounds include the messages of a tick."""


@pytest.mark.timeout(1500)
def test_no_count_has_grown(tmp_path):
    recorded = json.loads(instructions.RECORDED.read_text()).get(instructions.python_build())
    if recorded is None:
        pytest.skip(f"no counts for Python {instructions.python_build()}: run bench.cluster.instructions --record")
    assert compiled.IN_USE, "run `python setup.py build_ext --inplace`"

    def is_low_enough(load, role, count):
        return count <= TOLERANCE * recorded[load][role]

    measured = instructions.measure(instructions.LOADS, tmp_path, is_low_enough=is_low_enough, rounds=ROUNDS)
    grown = {
        f"{load}, {role}": f"{count:,} instead of {recorded[load][role]:,}"
        for load, counts in measured
        for role, count in counts.items()
        if not is_low_enough(load, role, count) or count < recorded[load][role] / 2     # or it has counted nothing
    }
    assert not grown, "if this is intended, run: python -m bench.cluster.instructions --record"
