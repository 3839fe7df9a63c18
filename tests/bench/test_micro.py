"""The micro-benchmarks work, and none of the compiled core is forgotten. What they measure is asserted nowhere."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from bench.micro.measure import Row, table

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
CORE = ROOT / "fastkv" / "_core"
MICRO = ROOT / "bench" / "micro"

NOT_MEASURED = {
    "as_redis": "it measures, as loadgen does: `fastkv bench --redis` reports its CPU time",
    "arena": "it is the memory of a memtable: bench_memtable fills one",
    "write_batches": "it sorts what a checkpoint writes into two lists: bench.cluster.scaling measures checkpoints",
    "codes": "constants",
    "store_lookup": "it is what a store's search has to look like: bench_lmdb_search measures the one there is",
    "keyspace": "bench_apply measures what a command does to a key",
    "loadgen": "it measures: `python -m bench` runs it against nodes, and it reports its own CPU time",
    "lone_reads": "each is a call of the state: bench_history and bench_apply measure what is behind it",
    "operations": "it has nothing to call from Python: bench_apply has each command decided by it",
    "openssl": "it hands bytes to the system's OpenSSL: bench.cluster.encryption measures what that costs",
    "plain": "it has nothing to call from Python: bench_redis has a connection do plain commands",
    "read_batch": "the door fills it: bench_ingress has it serve reads",
    "received": "it is the memory of readers: bench_frames and bench_resp receive into it",
    "auth_state": "it changes when an operator changes it: bench_apply measures all that happens often",
    "page_reader": "it has no methods for Python: bench_lmdb_walk reads through it, page by page and window by window",
    "steps": "it has nothing to call from Python: bench_apply has transactions, which are read by it",
    "stream": "it is what connections have in common: bench_connection and bench_redis send through it",
    "transaction": "it has nothing to call from Python: bench_apply has transactions",
}
MODULES = {path.stem: ".".join(path.relative_to(ROOT).with_suffix("").parts) for path in sorted(CORE.rglob("*.pyx"))}


def test_every_benchmark_does_what_it_says() -> None:
    command = [sys.executable, "-m", "pytest", "bench/micro", "--benchmark-disable", "-q", "-p", "no:cacheprovider"]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    passed = re.fullmatch(r"(\d+) passed in .*", ended.stdout.splitlines()[-1])
    assert passed is not None, ended.stdout
    assert int(passed[1]) > 100


def test_a_figure_is_printed_for_each_operation() -> None:
    """The same with the clock on, of the cheapest benchmarks."""
    command = [sys.executable, "-m", "pytest", "bench/micro/bench_schedule.py", "bench/micro/bench_buffer.py",
               "--benchmark-max-time", "0.01", "-q", "-p", "no:cacheprovider"]  # fmt: skip
    # Within a process of pytest-xdist, benchmarks would have their clocks off.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200, env=environment)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert re.search(r"^schedule: moments +1,024 +[\d.,]+ +[\d.,]+ +[\d,]+$", ended.stdout, re.MULTILINE)
    assert re.search(r"^buffer: write_u64 +1,024 +[\d.,]+ +[\d.,]+ +[\d,]+$", ended.stdout, re.MULTILINE)


def test_the_table_is_aligned() -> None:
    lines = table([Row("one", 1, 1234.56, 2000.0), Row("another", 1024, 0.5, 0.8)])
    assert len({len(line) for line in lines}) == 1
    assert lines[1].split() == ["one", "1", "1,234.6", "2,000.0", "500,000"]
    assert lines[2].split() == ["another", "1,024", "0.5", "0.8", "1,250,000,000"]


def imports_of(path: Path) -> set[str]:
    return {
        node.module
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module is not None
    }


@pytest.mark.parametrize("module", MODULES)
def test_every_compiled_module_is_measured(module: str) -> None:
    path = MICRO / f"bench_{module}.py"
    if module in NOT_MEASURED:
        assert not path.exists(), "it is measured after all"
    else:
        assert MODULES[module] in imports_of(path)


def test_what_is_not_measured_exists() -> None:
    assert NOT_MEASURED.keys() < MODULES.keys()


def test_consensus_is_measured() -> None:
    assert "fastkv.raft" in imports_of(MICRO / "bench_raft.py")
