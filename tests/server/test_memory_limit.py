"""How much memory a node takes for granted: what its control group allows, whichever version that is of."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fastkv.server.memory_limit import usable_bytes

MACHINE_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({}, MACHINE_BYTES),
        ({"memory.max": "max"}, MACHINE_BYTES),
        ({"memory.max": "1048576"}, 1 << 20),
        ({"memory.max": "max", "system.slice/fastkv.service/memory.max": "2097152"}, 2 << 20),
        ({"memory/memory.limit_in_bytes": "3145728"}, 3 << 20),
        ({"memory/memory.limit_in_bytes": "9223372036854771712"}, MACHINE_BYTES),
    ],
)
def test_the_least_limit_counts(tmp_path: Path, limits: dict[str, str], expected: int) -> None:
    own = tmp_path / "own"
    own.write_text("12:devices:/\n0::/system.slice/fastkv.service\n")
    for name, said in limits.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(said + "\n")
    assert usable_bytes(tmp_path, own) == expected
