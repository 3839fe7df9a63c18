"""docs/testing.md describes every bug that the simulator can inject."""

import re
from pathlib import Path

from tests.sim.bugs import BUGS


def test_every_injected_bug_has_a_row():
    page = (Path(__file__).parents[1] / "docs" / "testing.md").read_text()
    assert re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE) == list(BUGS)
