"""The man page, docs/cli.md and the tables of settings: made from the code, whole, and well formed."""

import re
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from fastkv.cli.docgen.config_tables import regenerate_tables
from fastkv.cli.docgen.markdown import shared_options
from fastkv.cli.docgen.model import Command, Option, commands
from fastkv.config import ENVIRONMENT

EVERY = list(commands(cli))


def printed(*options: str) -> str:
    result = CliRunner().invoke(cli, ["man", *options], prog_name="fastkv")
    assert result.exit_code == 0
    return result.stdout


@pytest.fixture(scope="module")
def shown(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The page as `man` shows it; what groff complains of fails the test."""
    path = tmp_path_factory.mktemp("man") / "fastkv.1"
    path.write_text(printed())
    done = subprocess.run(
        ["groff", "-man", "-Tutf8", "-ww", "-rLL=250n", "-P-cbou", path], capture_output=True, text=True, check=True
    )
    assert done.stderr == ""
    return " ".join(done.stdout.replace("\N{HYPHEN}", "-").replace("\N{MINUS SIGN}", "-").split())


def test_there_is_something_to_describe() -> None:
    assert len(EVERY) > 25
    assert {"fastkv", "fastkv get", "fastkv cluster up"} <= {command.name for command in EVERY}


@pytest.mark.needs("groff")
@pytest.mark.parametrize("command", EVERY[1:], ids=[command.name for command in EVERY[1:]])
def test_the_man_page_has_every_command_with_its_options_and_example(command: Command, shown: str) -> None:
    assert f"{command.name} {command.usage}".replace("…", "...") in shown
    assert command.examples
    for line in command.examples:
        assert " ".join(line.split()) in shown
    for option in command.options:
        assert option.is_help or option.spelling.replace("…", "...") in shown


@pytest.mark.needs("groff")
def test_the_man_page_says_what_statuses_and_variables_mean(shown: str) -> None:
    assert all(variable in shown for variable in [*ENVIRONMENT.values(), "FASTKV_ENDPOINTS"])
    assert "5 outcome unknown: the write may or may not have been applied" in shown


def test_the_page_of_the_documentation_is_that_of_the_commands() -> None:
    page = (Path(__file__).parents[3] / "docs/cli.md").read_text()
    assert page == printed("--markdown"), "scripts/docs.sh update writes it anew"


def section_of(page: str, heading: str) -> str:
    return page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def row_of(option: Option) -> str:
    return f"| `{option.spelling}` | {option.help} |".replace("\\", "")


@pytest.fixture(scope="module")
def page() -> str:
    """The Markdown page, without its escapes."""
    return printed("--markdown").replace("\\", "").replace("&lt;", "<")


def test_a_shared_option_names_exactly_the_commands_that_accept_it(page: str) -> None:
    shared = shared_options(EVERY)
    table = section_of(page, "Shared options")
    scopes = {option.flag: table.split(row_of(option))[1].partition("|")[0].strip() for option in shared}
    assert {"--endpoints", "--ca", "--timeout", "--json"} <= scopes.keys()
    assert len(scopes) == len(shared), "a flag must identify one shared option"
    groups = {command.name.rpartition(" ")[0] for command in EVERY}
    for flag, cell in scopes.items():
        scope = scopes[cell.split("`")[1]] if cell.startswith("As for") else cell
        named = tuple(f"fastkv {name} " for name in scope.split("`")[1::2])
        for command in EVERY:
            is_listed = command.name not in groups and f"{command.name} ".startswith(named) != scope.startswith("All")
            assert is_listed == any(option.flag == flag for option in command.options), (flag, command.name)


def test_each_option_is_found_from_its_command(page: str) -> None:
    shared = shared_options(EVERY)
    for command in EVERY[1:]:
        section = section_of(page, command.name)
        assert section, command.name
        links = re.findall(r"Options as for \[`(.+?)`\]\S+ ([^.]+)", section)
        homes = {flag: f"fastkv {name}" for name, flags in links for flag in flags.split("`")[1::2]}
        for option in command.options:
            if not option.is_help:
                home = "Shared options" if option in shared else homes.pop(option.flag, command.name)
                item = f"* `{option.spelling}`: {option.help}\n".replace("\\", "")
                assert (row_of(option) if option in shared else item) in section_of(page, home) + "\n"
                assert (item in section + "\n") == (home == command.name)
        assert not homes


def test_the_tables_of_settings_are_those_of_the_code() -> None:
    page = (Path(__file__).parents[3] / "docs/configuration.md").read_text()
    assert regenerate_tables(page) == page, "scripts/docs.sh update writes it anew"
    lost = page.replace(next(line for line in page.splitlines() if "`raft.max_append_bytes`" in line) + "\n", "")
    spoilt = lost.replace("| 100 |", "| 7 |")
    assert spoilt != lost
    assert regenerate_tables(spoilt) == page
    with pytest.raises(ValueError, match="no table for tracing"):
        regenerate_tables(page.replace("`tracing.", "`traced."))
