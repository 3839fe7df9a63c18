"""Keys and values as arguments, whatever they look like, and whose standard input a "-" means."""

import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from fastkv.cli.raw_args import RawArgsCommand

ROOT = Path(__file__).parent.parent.parent
PUT = 'from fastkv.cli.raw_args import value_bytes; import sys; print(sys.argv[1], value_bytes(sys.argv[2]))'


@click.command(cls=RawArgsCommand)
@click.argument("texts", nargs=-1)
@click.option("--number", type=int)
@click.option("--flag", is_flag=True)
def command(texts: tuple[str, ...], number: int | None, flag: bool) -> None:
    """Print what was understood."""
    click.echo(repr((*texts, number, flag)))


@pytest.mark.parametrize(
    ("arguments", "understood"),
    [
        (("t", "-5"), ("t", "-5", None, False)),
        (("-5", "-0.5", "--number", "-7", "--flag"), ("-5", "-0.5", -7, True)),
        (("--number=7", "-Xmx1g", "-"), ("-Xmx1g", "-", 7, False)),
        (("cert", "-----BEGIN CERTIFICATE-----\nMII"), ("cert", "-----BEGIN CERTIFICATE-----\nMII", None, False)),
        (("--flag", "--", "--number", "7"), ("--number", "7", None, True)),
        (("t", "-help"), ("t", "-help", None, False)),
    ],
)
def test_an_argument_may_begin_with_a_dash(arguments: tuple[str, ...], understood: tuple[object, ...]) -> None:
    assert CliRunner().invoke(command, arguments).output == f"{understood!r}\n"


@pytest.mark.parametrize("arguments", [("t", "--nubmer", "7"), ("--nubmer=7",), ("--number",)])
def test_a_misspelt_option_is_not_treated_as_an_argument(arguments: tuple[str, ...]) -> None:
    assert CliRunner().invoke(command, arguments).exit_code == 2


def printed_by(script: str, directory: Path) -> list[str]:
    """What a shell prints in which `put KEY VALUE` prints the value that it understood."""
    prologue = f"put() {{ {sys.executable} -c {PUT!r} \"$@\"; }}; "
    environ = {"PYTHONPATH": str(ROOT), "PATH": "/usr/bin:/bin"}
    done = subprocess.run(
        ["bash", "-c", prologue + script], cwd=directory, env=environ, capture_output=True, text=True, check=True
    )
    return done.stdout.splitlines()


def test_a_loop_over_a_file_keeps_its_rows(tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("a,1\nb,-\nc,3\nd,-\n")
    loop = 'while IFS=, read -r key value; do put "$key" "$value"; done < rows.csv'
    assert printed_by(loop, tmp_path) == ["a b'1'", "b b'-'", "c b'3'", "d b'-'"]


def test_a_command_reads_what_it_is_given(tmp_path: Path) -> None:
    (tmp_path / "f").write_text("text")
    assert printed_by("put a - < f; printf text | put b -; put c - < /dev/null", tmp_path) == [
        "a b'text'", "b b'text'", "c b''",
    ]  # fmt: skip
