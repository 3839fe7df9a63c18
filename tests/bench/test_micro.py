"""The micro-benchmarks run and cover every compiled module. There are no assertions about speed."""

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
    "arena": "the memtable's allocator, covered by bench_memtable",
    "as_user": "only wraps commands that grant or name a lease, which are rare",
    "auth_state": "changes only when an operator changes users or roles",
    "base_connection": "covered by bench_binary_connection and bench_redis_connection",
    "codes": "constants",
    "denials": "only builds the message of a denied request",
    "generator": "the load generator: `python -m bench` runs it, and it reports its own CPU time",
    "internal_key": "runs inside every lookup and write, covered by bench_apply",
    "key_counts": "no Python entry point for a write, covered by bench_apply",
    "hot_keys": "counts only while an operator samples",
    "key_events": "constants",
    "effects": "only the engine writes its entries, covered by bench_executor",
    "compaction": "one number, changed every few minutes",
    "keyspace": "covered by bench_apply",
    "lease_access": "only checks commands that name a lease, which are rare",
    "openssl": "calls the system's OpenSSL, covered by bench.cluster.encryption",
    "operations": "no Python entry point, covered by bench_apply",
    "page_reader": "no Python entry point, covered by bench_lmdb_verify",
    "read_batch": "filled by the ingress, covered by bench_ingress",
    "recv_buffer": "covered by bench_frames and bench_resp",
    "redis_workload": "part of the load generator: `fastkv bench --redis` reports its CPU time",
    "store_lookup": "an interface; bench_lmdb_search covers its only implementation",
    "system_records": "runs once, when a store is opened",
    "transaction": "no Python entry point, covered by bench_apply",
    "txn_codec": "no Python entry point, covered by bench_apply",
    "unbatched_reads": "delegates to the state machine, covered by bench_history and bench_apply",
    "write_batches": "splits a checkpoint into batches, covered by bench.cluster.scaling",
    "stall_timer": "acts only while the event loop is stalled",
    "limits": "counts inside every request, covered by bench_apply and bench_executor",
    "quotas": "a comparison in every write, covered by bench_apply",
    "usage": "an addition in every write, covered by bench_apply",
    "recency": "acts only for a database with an LRU policy, covered by bench.soak",
    "range_walk": "no Python entry point, covered by bench.cluster.large_requests",
    **dict.fromkeys(("fiber", "frozen"), "does its work only in long requests; see bench.cluster.large_requests"),
    **dict.fromkeys(
        ("call", "connection", "events", "kv", "kv_requests", "kv_responses", "nghttp2", "range_encoder", "range_view"),
        "part of the etcd API, covered by bench.etcd_api",
    ),
}
ENGINE = "fastkv._core.redis."
ENGINE_BENCHMARKS = {"executor", "tree"}
"""The modules of the Redis engine that have their own benchmark. All others run inside bench_executor."""
COMPILED = [".".join(path.relative_to(ROOT).with_suffix("").parts) for path in sorted(CORE.rglob("*.pyx"))]
CHECKED = [name for name in COMPILED if not name.startswith(ENGINE) or name.removeprefix(ENGINE) in ENGINE_BENCHMARKS]
MODULES = {name.rpartition(".")[2]: name for name in CHECKED}


def test_all_benchmarks_pass() -> None:
    command = [sys.executable, "-m", "pytest", "bench/micro", "--benchmark-disable", "-q", "-p", "no:cacheprovider"]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    passed = re.fullmatch(r"(\d+) passed in .*", ended.stdout.splitlines()[-1])
    assert passed is not None, ended.stdout
    assert int(passed[1]) > 100


def test_time_per_operation_is_printed() -> None:
    """Run the cheapest benchmarks with timing enabled."""
    command = [sys.executable, "-m", "pytest", "bench/micro/bench_schedule.py", "bench/micro/bench_buffer.py",
               "--benchmark-max-time", "0.01", "-q", "-p", "no:cacheprovider"]  # fmt: skip
    # pytest-benchmark disables timing inside a pytest-xdist worker.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200, env=environment)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert re.search(r"^schedule: due_times +1,024 +[\d.,]+ +[\d.,]+ +[\d,]+$", ended.stdout, re.MULTILINE)
    assert re.search(r"^buffer: write_u64 +1,024 +[\d.,]+ +[\d.,]+ +[\d,]+$", ended.stdout, re.MULTILINE)


def test_table_is_aligned() -> None:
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
def test_every_compiled_module_has_a_benchmark(module: str) -> None:
    path = MICRO / f"bench_{module}.py"
    if module in NOT_MEASURED:
        assert not path.exists(), "the module has a benchmark: remove it from NOT_MEASURED"
    else:
        assert MODULES[module] in imports_of(path)


def test_no_two_modules_share_a_benchmark() -> None:
    assert len(MODULES) == len(CHECKED)


def test_exempt_modules_exist() -> None:
    assert MODULES.keys() > ENGINE_BENCHMARKS
    assert NOT_MEASURED.keys() < MODULES.keys()


def test_raft_has_a_benchmark() -> None:
    assert "fastkv.raft" in imports_of(MICRO / "bench_raft.py")
