"""How much memory a node takes for granted: what its control group allows, whichever version that is of."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fastkv.config.memory_limit import usable_bytes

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


@pytest.mark.parametrize(("heap_mib", "history_mib"), [(200, 64), (1024, 256), (4096, 512)])
def test_the_default_history_for_etcd_fits_the_heap(heap_mib: int, history_mib: int) -> None:
    code = f"""
import resource
from fastkv.config import load_config
resource.setrlimit(resource.RLIMIT_DATA, ({heap_mib} << 20, resource.getrlimit(resource.RLIMIT_DATA)[1]))
print(load_config(None, {{"KV_ETCD_PORT": "2379"}}, {{}}).history.bytes >> 20)
"""
    assert int(subprocess.check_output([sys.executable, "-c", code])) == history_mib
