"""How much memory a node takes for granted: what its control group allows, whichever version that is of."""

import os
import re
import subprocess
import sys
from operator import attrgetter
from pathlib import Path

import pytest

from fastkv.config import NodeConfig, load_config
from fastkv.config.memory_budget import SETTING_SHARES, MemoryBudget, usable_bytes
from fastkv.errors import ConfigError

MACHINE_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({}, MACHINE_BYTES),
        ({"memory.max": "max"}, MACHINE_BYTES),
        ({"memory.max": "1048576"}, 1 << 20),
        ({"memory.max": "max", "system.slice/fastkv.service/memory.max": "2097152"}, 2 << 20),
        ({"system.slice/memory.max": "1048576", "system.slice/fastkv.service/memory.max": "max"}, 1 << 20),
        ({"memory.max": "2097152", "memory.high": "1048576"}, 1 << 20),
        ({"memory.high": "max", "system.slice/memory.high": "1048576"}, 1 << 20),
        ({"memory/memory.stat": "rss 7\nhierarchical_memory_limit 5242880\nhierarchical_memsw_limit 9"}, 5 << 20),
        ({"memory/memory.limit_in_bytes": "3145728"}, 3 << 20),
        ({"memory/old/memory.limit_in_bytes": "4194304"}, 4 << 20),
        ({"memory/memory.limit_in_bytes": "9223372036854771712"}, MACHINE_BYTES),
    ],
)
def test_the_least_limit_counts(tmp_path: Path, limits: dict[str, str], expected: int) -> None:
    own = tmp_path / "own"
    own.write_text("12:devices:/\n4:memory:/old\n0::/system.slice/fastkv.service\n")
    for name, said in limits.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(said + "\n")
    assert usable_bytes(tmp_path, own) == expected


@pytest.mark.parametrize(("heap_mib", "history_mib"), [(200, 8), (512, 16), (1024, 32), (4096, 64)])
def test_the_default_history_for_etcd_fits_the_heap(heap_mib: int, history_mib: int) -> None:
    code = f"""
import resource
from fastkv.config import load_config
resource.setrlimit(resource.RLIMIT_DATA, ({heap_mib} << 20, resource.getrlimit(resource.RLIMIT_DATA)[1]))
print(load_config(None, {{"KV_ETCD_PORT": "2379"}}, {{}}).history.bytes >> 20)
"""
    assert int(subprocess.check_output([sys.executable, "-c", code])) == history_mib


@pytest.mark.parametrize(("memory", "watches"), [("256MiB", 16_384), ("1GiB", 65_536), ("64GiB", 262_144)])
def test_the_default_number_of_watches_follows_the_budget(tmp_path: Path, memory: str, watches: int) -> None:
    (tmp_path / "node.yaml").write_text(f"limits: {{memory_bytes: {memory}}}")
    assert load_config(tmp_path / "node.yaml", {}, {}).limits.watches == watches


def test_the_mirror_lowers_the_ceiling_of_values(tmp_path: Path) -> None:
    text = "limits: {value_bytes: 300MiB, client_frame_bytes: 768MiB, http_body_bytes: 300MiB, peer_frame_bytes: 1GiB}"
    text += "\nraft: {max_uncommitted_bytes: 1GiB}\n"
    assert sizes(tmp_path, text)
    with pytest.raises(ConfigError, match="with the PostgreSQL mirror"):
        sizes(tmp_path, text + "storage: {engine: postgres}")


def sizes(tmp_path: Path, text: str) -> dict[str, int]:
    (tmp_path / "node.yaml").write_text(text)
    config = load_config(tmp_path / "node.yaml", {}, {})
    return {path: attrgetter(path)(config) for path in SETTING_SHARES}


def test_a_small_budget_lowers_only_the_sizes_that_are_not_set(tmp_path: Path) -> None:
    usual = {path: attrgetter(path)(NodeConfig()) for path in SETTING_SHARES}
    assert sizes(tmp_path, "limits: {memory_bytes: 4GiB}") == usual
    assert sizes(tmp_path, "limits: {memory_bytes: 2GiB}") == usual | {"limits.request_memory_bytes": 512 << 20}
    small = sizes(tmp_path, "limits: {memory_bytes: 256MiB}\nhistory: {bytes: 100MiB}")
    assert small.pop("history.bytes") == 100 << 20
    assert all(1 << 20 <= nbytes < usual[path] for path, nbytes in small.items())


def test_the_manual_has_the_limits_of_small_nodes(tmp_path: Path) -> None:
    page = (Path(__file__).parents[2] / "docs/limits.md").read_text().split("## Small nodes")[1].split("\n## ")[0]
    rows = [re.findall(r"(\d+) ([MG])iB", line) for line in page.splitlines() if re.match(r"\| \d", line)]
    assert len(rows) == 5
    for row in rows:
        budget_bytes, *documented = [int(number) << (20 if unit == "M" else 30) for number, unit in row]
        (tmp_path / "node.yaml").write_text(f"limits: {{memory_bytes: {budget_bytes}}}")
        limits = load_config(tmp_path / "node.yaml", {}, {}).limits
        actual = [limits.request_memory_bytes, limits.value_bytes, limits.client_frame_bytes, limits.entry_bytes]
        assert (actual, limits.http_body_bytes) == (documented, documented[2])


def test_a_budget_below_the_minimum_has_a_warning() -> None:
    assert MemoryBudget(256 << 20).warning == ""
    assert "128 MiB is below the minimum of 256 MiB" in MemoryBudget(128 << 20).warning
