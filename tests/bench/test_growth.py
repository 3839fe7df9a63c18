"""The benchmark of growth covers every operation, and its judgement can fail."""

import asyncio
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from bench.growth import other_cases, redis_cases, target
from bench.growth.__main__ import CASES, compare, main, report
from bench.growth.cases import Axis, Case, Result
from bench.growth.fixtures import axis_of
from bench.growth.known import KNOWN
from fastkv.api.etcd.schema import METHODS
from fastkv.api.redis.command_table import with_engine_subcommands
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.wire.shard_scope import ADMIN_SCOPES, OPCODE_SCOPES

ROOT = Path(__file__).parents[2]
BY_NAME = {case.name: case for case in CASES}
REDIS = {name.decode().upper(): command for name, command in with_engine_subcommands(COMMANDS).items()}


def measured(*apis: str) -> set[str]:
    steps = [step for case in CASES for step in case.steps if step.api in apis]
    groups = {name for name, command in REDIS.items() if command.group and "redis" in apis}
    return {f"{step.operation}|{step.arguments[0]}" if step.operation in groups else step.operation for step in steps}


def check_coverage(declared: set[str], covered: set[str], reasons: dict[str, str], separator: str) -> None:
    omitted = set(" ".join(reasons.values()).split())
    missing = declared - covered
    assert covered <= declared
    assert not {name for name in missing if not {name, name.partition(separator)[0]} & omitted}
    assert not omitted - missing - {name.partition(separator)[0] for name in missing}, "these need no reason"


def test_every_redis_command_has_a_case_or_a_reason() -> None:
    declared = {name for name, each in REDIS.items() if not (each.group or each.remedy or name.endswith("|HELP"))}
    check_coverage(declared, measured("redis"), redis_cases.OMITTED, "|")


def test_every_method_and_opcode_has_a_case_or_a_reason() -> None:
    declared = {*METHODS, *(opcode.name for opcode in OPCODE_SCOPES), *(f"ADMIN:{name}" for name in ADMIN_SCOPES)}
    check_coverage(declared, measured("etcd", "native"), other_cases.OMITTED, "/")


def test_names_are_unique_and_known_costs_are_measured() -> None:
    assert len(BY_NAME) == len(CASES)
    axes = {(axis, case.name) for case in CASES for axis in (axis_of(case), Axis.STORE)}
    assert KNOWN.keys() <= axes


def judge(case: Case, axis: Axis, *large_us: float) -> Result:
    """Return the result if the small size costs 10 µs. The last cost of the large size repeats."""
    rounds = iter(large_us)
    small, settle = partial(asyncio.sleep, 0, 10.0), partial(asyncio.sleep, 0)
    return asyncio.run(compare(case, axis, small, lambda: asyncio.sleep(0, next(rounds, large_us[-1])), settle))


@pytest.mark.parametrize(
    ("name", "axis", "allowed_us"),
    [
        ("STRLEN {string}", Axis.VALUE, 30),
        ("ZRANK {zset} {member} ; ZREVRANK {zset} {member}", Axis.COLLECTION, 52),
        ("SMEMBERS {set}", Axis.COLLECTION, 3000),
        ("SMEMBERS {set}", Axis.STORE, 30),
        ("ZUNION 2 {zset} {lex}", Axis.COLLECTION, 5223),
        ("KEYS *missing", Axis.STORE, 3000),
    ],
)
def test_a_cost_beyond_its_documented_growth_fails(name: str, axis: Axis, allowed_us: int) -> None:
    assert report([judge(BY_NAME[name], axis, allowed_us)], allows_known=True) == 0
    assert report([judge(BY_NAME[name], axis, allowed_us + 1)], allows_known=True) == 1


def test_noisy_rounds_do_not_fail() -> None:
    assert not judge(BY_NAME["STRLEN {string}"], Axis.VALUE, 900, 900, 900, 11).grows_too_fast


def test_a_known_cost_fails_unless_that_is_allowed() -> None:
    axis, name = next(iter(KNOWN))
    results = [judge(BY_NAME[name], axis, 1e6)]
    assert (report(results, allows_known=False), report(results, allows_known=True)) == (1, 0)


def test_cases_are_selected_by_whole_words(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--list", "getbit", "KV/Compact"]) == 0
    listed = capsys.readouterr().out.splitlines()
    assert listed == ["O(N)       etcd KV/Put ; KV/Compact", "O(1)       GETBIT {string} 99999"]


def test_costly_heartbeats_are_waited_out_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    heartbeats, checkpoint = [0.0, 0.014], [0.0, 0.2]       # CPU seconds before and after a check
    readings = iter(heartbeats * target.IDLE_CHECKS + checkpoint * 3 + heartbeats)
    monkeypatch.setattr(target, "IDLE_S", 0.001)
    monkeypatch.setattr(target.Target, "_cpu_seconds", lambda _: next(readings))
    slow = target.Target(None, 0, [], None, None)
    asyncio.run(slow.wait_until_idle())
    asyncio.run(slow.wait_until_idle())
    assert list(readings) == []


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(3600)
def test_no_other_cost_grows_faster_than_documented(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "bench.growth", "--allow-known", f"--data-dir={tmp_path}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout.rpartition("\n\n")[2] + done.stderr
