"""docs/failures.md has a section for every alert, and a row for every error code and exit status of a node."""

import re
from pathlib import Path

import yaml

from fastkv._core.codes import Status
from fastkv.api.etcd import errors as etcd_errors
from fastkv.cli.hints import HINTS
from fastkv.errors import error_for
from fastkv.server.runtime import EXIT_BROKEN, EXIT_FAILED, EXIT_TEMPFAIL
from tests.api.http.error_codes import raised
from tests.failures_page import ALERT_SECTIONS, ROWS

ALERTS = [
    rule["alert"]
    for group in yaml.safe_load((Path(__file__).parents[1] / "deploy/prometheus/alerts.yml").read_text())["groups"]
    for rule in group["rules"]
    if "alert" in rule
]
STATUSES = [status for status in Status if status not in (Status.OK, Status.KEY_NOT_FOUND)]
CLI_CODES = {
    code
    for path in (Path(__file__).parents[1] / "fastkv/cli").rglob("*.py")
    for code in re.findall(r'"([A-Z_]+)", Exit\.', path.read_text())
}
CODES = sorted({*HINTS, *CLI_CODES, *(code for _, code in raised()), *(status.name for status in STATUSES)})


def rows(name: str) -> list[list[str]]:
    return [row for row in ROWS if row[0] == f"`{name}`"]


def test_every_alert_has_one_section_that_says_what_to_do() -> None:
    for name in ALERTS:
        remedies = [text.partition("**What to do:** ")[2] for heading, text in ALERT_SECTIONS if heading == name]
        assert [len(remedy) > 3 for remedy in remedies] == [True], name


def test_every_failure_has_a_row_with_a_remedy() -> None:
    for name in CODES:
        found = rows(name)
        assert found, f"{name} is not explained"
        for row in found:
            assert len(row[-1]) > 3 or name in ("KEY_NOT_FOUND", "ERROR"), f"{name}: nothing to do?"


def test_a_code_has_one_row_but_for_those_of_a_start_that_has_several_causes() -> None:
    several = {"DATA_ELSEWHERE", "INVALID_CONFIG", "STORAGE_ERROR"}
    assert {name for name in CODES if len(rows(name)) > 1} == several


def test_no_row_describes_a_nonexistent_failure() -> None:
    known = {*ALERTS, *CODES}
    named = {name for row in ROWS for name in re.findall(r"`([A-Z][A-Z_]{3,}|Fastkv\w+)`", row[0])}
    assert named | {name for name, _ in ALERT_SECTIONS} <= known


def test_a_status_that_has_another_name_in_python_says_so() -> None:
    for status in STATUSES:
        ((_, _, _, meaning, _),) = rows(status.name)
        name = error_for(status).code
        assert (f"Python: `{name}`" in meaning) == (name != status.name) or status == Status.NOT_LEADER, status


def test_exit_statuses() -> None:
    assert {row[0] for row in ROWS if row[0].isdigit()} == {
        "0", str(EXIT_FAILED), "2", str(EXIT_BROKEN), str(EXIT_TEMPFAIL)
    }  # fmt: skip


def test_every_error_of_etcd_s_key_value_api_has_a_row_with_its_status():
    for error in vars(etcd_errors).values():
        if isinstance(error, etcd_errors.Error):
            status = error.code.name.removeprefix("GRPC_").title().replace("_", "")
            listed = [text for row in ROWS if status in row[0] for text in re.findall("`(.+?)`", row[1])]
            assert any(text in error.text for text in listed), error
