"""A command whose surroundings fail it says so in a line: another encoding, a full disk, a closed pipe, a lost file."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.in_process import run

ROOT = Path(__file__).parent.parent.parent


def shell(script: str, **environ: str) -> tuple[int, bytes, str]:
    """Exit status, output and errors of a shell's line; `fastkv` is the command of this tree."""
    done = subprocess.run(
        ["bash", "-c", f'fastkv() {{ {sys.executable} -m fastkv "$@"; }}; set -o pipefail; {script}'],
        cwd=ROOT, env={**os.environ, **environ}, capture_output=True, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout, done.stderr.decode(errors="replace")


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "cp1252:strict"])
def test_a_terminal_that_lacks_a_letter_gets_an_escape(encoding: str) -> None:
    status, out, errors = shell("fastkv get --help", PYTHONIOENCODING=encoding)
    assert (status, errors) == (0, "")
    assert b"HOST:PORT," in out


def test_json_is_utf_8_in_every_locale() -> None:
    status, out, _ = shell("fastkv get k --endpoints ü:x --json", PYTHONIOENCODING="latin-1")
    assert status == 2
    assert "ü" in json.loads(out.decode())["error"]


def test_a_full_disk_is_reported() -> None:
    assert shell("fastkv version > /dev/full") == (
        1, b"", "error: cannot write the output: No space left on device\n",
    )  # fmt: skip


def test_a_broken_pipe_is_silent() -> None:
    status, out, errors = shell("fastkv man | head -c 1 > /dev/null; exit ${PIPESTATUS[0]}")
    assert (out, errors) == (b"", "")
    assert status in (0, 1)


def test_closed_streams_are_not_an_error_until_used() -> None:
    assert shell("fastkv version >&-; fastkv version >&- 2>&- <&-") == (0, b"", "")
    assert shell("fastkv put k - <&-") == (1, b"", "error: standard input: Bad file descriptor\n")


@pytest.mark.parametrize("place", ["--directory nowhere", "nowhere/file"])
def test_a_missing_backup_directory_is_reported_before_connecting(place: str) -> None:
    assert shell(f"fastkv snapshot save {place}") == (1, b"", "error: nowhere: No such file or directory\n")


def test_a_file_that_cannot_be_read_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(**_: object) -> None:
        raise PermissionError(13, "Permission denied", "a/file")

    monkeypatch.setattr("fastkv.cli.version.version.callback", refuse)
    result = run("version")
    assert (result.exit_code, result.stderr) == (1, "error: a/file: Permission denied\n")
    assert json.loads(run("version", "--json").stdout) == {"error": "a/file: Permission denied", "code": "FAILED"}


def test_a_restore_reports_a_lack_of_memory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("fastkv.offline.restore.restore", lambda *_: bytes(1 << 62))
    result = run("snapshot", "restore", str(tmp_path), "--node-id", "node-1")
    assert (result.exit_code, result.stderr) == (1, "error: out of memory: raise this command's memory limit\n")


def test_a_bug_keeps_its_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> None:
        raise ConnectionResetError(104, "Connection reset by peer")

    monkeypatch.setattr("fastkv.cli.version.version.callback", lambda **_: fail())
    assert isinstance(run("version").exception, ConnectionResetError)


@pytest.mark.parametrize(
    "arguments", ["get", "no-such", "get k --no-such", "get k --timeout nan", "put k", "cluster x", "scan a --end b"]
)
def test_wrong_usage_is_json_where_json_is_asked_for(arguments: str) -> None:
    result = run(*arguments.split(), "--json")
    answer = json.loads(result.stdout)
    assert (result.exit_code, result.stderr, answer["code"]) == (2, "", "WRONG_USAGE")
    assert answer["error"]


@pytest.mark.parametrize("option", ["get k --timeout", "bench --rate", "inspect status --watch", "cluster up --wait"])
def test_nan_is_refused(option: str) -> None:
    result = run(*option.split(), "nan")
    assert (result.exit_code, "'nan' is not a number" in result.stderr) == (2, True)
