"""What holds for every command: `--json`, `--endpoints` where it asks a cluster, a word to who mistypes it."""

import click
import pytest

from fastkv.cli import cli
from tests.cli.in_process import WITH_ADDRESS_ARGUMENTS, every_command, run

WITHOUT_A_CLUSTER = {
    "serve", "cluster up", "cluster stop", "chaos", "check", "repair", "config", "snapshot status", "snapshot restore",
    "snapshot to-etcd", "inspect disk", "cert", "completion", "man", "version",
}  # fmt: skip
NO_ANSWER = {"serve", "completion", "man"}
"""What they print is no answer: the log of a node (--log-format json), a script, a page."""


def find(path: tuple[str, ...]) -> click.Command:
    """The command with these words."""
    found: click.Command = cli
    for word in path:
        assert isinstance(found, click.Group)
        command = found.get_command(click.Context(found), word)
        assert command is not None
        found = command
    return found


@pytest.mark.parametrize("command", list(every_command()), ids=" ".join)
def test_every_command_takes_json_and_client_commands_take_endpoints(command: tuple[str, ...]) -> None:
    result = run(*command, "--help")
    if "COMMAND [ARGS]" in result.stdout:
        return
    assert ("--json" in result.stdout) == (command[0] not in NO_ANSWER)
    if not {" ".join(command), command[0]} & WITHOUT_A_CLUSTER and command not in WITH_ADDRESS_ARGUMENTS:
        assert "--endpoints" in result.stdout
        assert "FASTKV_ENDPOINTS" in result.stdout


def test_a_misspelt_command_gets_a_suggestion() -> None:
    assert "Did you mean 'get'?" in run("gte", "k").stderr
    assert "Did you mean" not in run("frobnicate").stderr


def test_an_empty_path_is_not_the_working_directory() -> None:
    """`--data-dir "$DIR"`, where nobody has set DIR."""
    given = [option.type for command in map(find, every_command()) for option in command.params]
    paths = [kind for kind in given if isinstance(kind, click.Path)]
    assert len(paths) > 10
    for kind in paths:
        with pytest.raises(click.BadParameter, match="must not be empty"):
            kind.convert("", None, None)
