"""docs/limits.md describes every configurable limit."""

import re
from dataclasses import fields
from pathlib import Path

from fastkv.config import Limits


def test_every_limit_has_a_row():
    page = (Path(__file__).parents[1] / "docs" / "limits.md").read_text()
    table = page.split("\n## All limits\n")[1].split("\n## ")[0]
    assert set(re.findall(r"`limits\.(\w+)`", table)) == {field.name for field in fields(Limits)}
