"""A client-only installation without a cluster: local commands work, and server commands explain what is missing."""

import json
import os
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from tests.client.client_only import ClientOnly

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> ClientOnly:
    return ClientOnly(tmp_path_factory.mktemp("client-only"), "win32")


@pytest.mark.parametrize("command", ["version --json", "man", "completion bash"])
def test_local_commands_print_the_same(installed: ClientOnly, command: str) -> None:
    assert installed.output(*command.split()) == CliRunner().invoke(cli, command, prog_name="fastkv").output


def test_the_simulated_platform_holds_for_code_that_runs_often(installed: ClientOnly) -> None:
    program = "__name__ = 'fastkv.example'; print(*{sys.platform for _ in range(100)})"
    assert installed.run(program=program) == (0, "win32\n", "")


def test_help_lists_client_and_server_commands(installed: ClientOnly) -> None:
    assert {"serve", "get", "chaos"} <= set(installed.output("--help").split())


def test_certificates_are_created(installed: ClientOnly) -> None:
    installed.output("cert", "ca")
    created = json.loads(installed.output("cert", "client", "alice", "--json"))
    assert "BEGIN CERTIFICATE" in (installed.directory / created["certificate"]).read_text()


@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        ("serve", ""),
        ("cluster up", ""),
        ("cluster stop", ""),
        ("config check", ""),
        ("check", "."),
        ("repair", "."),
        ("bench", "--endpoints 127.0.0.1:1"),
        ("chaos random-failures", ""),
        ("inspect disk", "."),
        ("inspect raft --data-dir", "."),
        ("snapshot status", "file"),
        ("snapshot restore", "file"),
        ("snapshot save --archive", ". --directory . --keep 1 --endpoints 127.0.0.1:1"),
    ],
)
@pytest.mark.long
@pytest.mark.sample
def test_server_commands_explain_what_is_missing(installed: ClientOnly, command: str, arguments: str) -> None:
    status, output, errors = installed.run(*command.split(), *arguments.split())
    assert (status, output) == (1, "")
    (line,) = errors.splitlines()
    assert line.startswith(f"error: `fastkv {command}` needs the fastkv server")
    for part in ("extension modules", "lmdb", "Linux", "C compiler", "`pip install .`", "wheel", "Docker"):
        assert part in line


def test_the_explanation_is_json_on_request(installed: ClientOnly) -> None:
    status, output, _ = installed.run("check", ".", "--json")
    assert status == 1
    assert "needs the fastkv server" in json.loads(output)["error"]


def test_an_extension_that_fails_to_load_is_an_error(tmp_path: Path) -> None:
    broken = ClientOnly(tmp_path, "darwin")
    extension = broken.package / "_core" / f"codes{EXTENSION_SUFFIXES[0]}"
    extension.write_bytes(b"not a shared library")
    status, _, errors = broken.run(program="from fastkv import connect")
    assert status == 1
    assert f"ImportError: {extension}" in errors
    broken.environment["FASTKV_NO_EXTENSIONS"] = "1"
    assert broken.run(program="from fastkv import connect") == (0, "", "")


@pytest.mark.parametrize(("command", "compiled"), [("serve", True), ("get", False)])
def test_only_a_node_ignores_the_variable(command: str, compiled: bool) -> None:
    program = (
        "import atexit, sys; atexit.register(lambda: print(sys.modules['fastkv.codec'].COMPILED))\n"
        "from fastkv.cli import main; main()"
    )
    environment = {**os.environ, "FASTKV_NO_EXTENSIONS": "1"}
    output = subprocess.check_output([sys.executable, "-c", program, command, "--help"], env=environment, text=True)
    assert output.splitlines()[-1] == str(compiled)
