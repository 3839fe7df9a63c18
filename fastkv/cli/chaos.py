"""`fastkv chaos`: fault injection on a real cluster, and linearizability checks of client histories."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from fastkv.cli.chaos_runs import COMMANDS, MODES
from fastkv.cli.options import NonEmptyPath, json_option
from fastkv.cli.output import Exit, fail, print_json

if TYPE_CHECKING:
    from fastkv.chaos.report import Report


class _Group(click.Group):
    """A group that lists the valid modes when given an unknown one."""

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if self.get_command(context, name) is None and not name.startswith("-"):
            fail(f"there is no mode {name!r}: choose {', '.join(MODES)}", "USAGE", Exit.USAGE)
        return super().resolve_command(context, args)


@click.group(cls=_Group)
def chaos() -> None:
    """Inject faults into a test cluster and check its clients' history.

    The exit status is 0 only if no acknowledged write was lost, the history is linearizable, all nodes converge, and
    enough faults were injected for a conclusive result.

    \b
    Example:
      fastkv chaos random-failures --seconds 60 --seed 7
      fastkv chaos check data/chaos/random-failures-7/history.jsonl
    """


for command in COMMANDS:
    chaos.add_command(command)


@chaos.command()
@click.argument("history", type=NonEmptyPath())
@click.option("--max-steps", type=click.IntRange(min=1), metavar="N",
              help="Steps of the search for each key. [default: as many as the key's operations deserve]")  # fmt: skip
@json_option
def check(history: Path, max_steps: int | None, as_json: bool) -> None:
    """Check whether HISTORY, a JSON Lines file, is linearizable.

    If it is not, prints a minimal counterexample. Exit status: 0 linearizable, 1 not linearizable or undecided after
    --max-steps, 2 invalid history file.

    \b
    Example:
      fastkv chaos check history.jsonl
      fastkv chaos check history.jsonl --json
    """
    from fastkv.chaos.history import HistoryError, read_history
    from fastkv.chaos.report import judge

    try:
        operations = read_history(history)
    except OSError as error:
        fail(f"cannot read {history}: {error.strerror}", "INVALID_HISTORY", Exit.USAGE, as_json=as_json)
    except HistoryError as error:
        fail(f"{history}, {error}", error.code, Exit.USAGE, as_json=as_json, line=error.line)
    report = judge(operations, max_steps=max_steps)
    if report.answered == 0:
        fail(f"{history} has no answered operation", "INVALID_HISTORY", Exit.USAGE, as_json=as_json)
    if as_json:
        print_json(_as_json(report))
    else:
        for line in report.lines():
            click.echo(line)
    sys.exit(Exit.DONE if report.linearizable else Exit.FAILED)


def _as_json(report: Report) -> dict[str, Any]:
    return {
        "verdict": report.verdict.value,
        "operations": report.operations,
        "answered": report.answered,
        "failed": report.failed,
        "open": report.open,
        "keys": report.keys,
        "key": report.key,
        "violation": None if report.finding is None else report.finding.kind.value,
        "reason": report.reason or None,
        "window": report.window_lines,
    }
