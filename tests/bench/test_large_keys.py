"""The benchmark of large keys covers every command on keys, and its cases run on both servers."""

import json
from pathlib import Path

import pytest

from bench.large_keys.__main__ import Result, main, report
from bench.large_keys.cases import CASES, NOT_IN_VALKEY
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations.key_specs import NO_KEYS
from fastkv.api.redis.dispatch import COMMANDS

OTHER_FORMS = {"RESTORE-ASKING", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "FCALL", "FCALL_RO"}
ON_CHANNELS = {"SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE"}


def test_every_command_on_keys_has_a_case() -> None:
    on_keys = {
        name.decode().upper()
        for name, command in COMMANDS.items()
        if not command.remedy and (command.spec.keys != NO_KEYS or command.has(CommandTrait.SCANS))
    }
    missing = on_keys - {step.operation for case in CASES for step in case.steps}
    assert {name for name in missing if not name.startswith(NOT_IN_VALKEY)} == OTHER_FORMS | ON_CHANNELS


def test_a_case_above_three_times_fails(capsys: pytest.CaptureFixture[str]) -> None:
    assert report([Result("GET", "short", 30, 10)]) == 0
    assert report([Result("GET", "short", 30, 10), Result("SET", "long", 31, 10)]) == 1
    assert capsys.readouterr().out.endswith("long     SET\n")


@pytest.mark.long
@pytest.mark.needs("valkey-server-9.1")
def test_all_cases_run_on_both_servers(tmp_path: Path) -> None:
    output = tmp_path / "results.json"
    options = ["--elements=2000", "--rounds=1", "--shapes=long", "--valkey=valkey-server-9.1"]
    main([*options, f"--data-dir={tmp_path}", f"--output={output}"])
    results = json.loads(output.read_text())["cases"]
    assert [result["case"] for result in results] == [case.name for case in CASES]
    assert all(min(result["fastkv_us"], result["valkey_us"]) > 0 for result in results)
