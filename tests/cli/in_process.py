"""Runs the commands of `fastkv` in the test's process."""

from collections.abc import Iterable

import click
from click.testing import CliRunner, Result

from fastkv.cli import cli

WITH_ADDRESS_ARGUMENTS = {("shard", "init"), ("shard", "restore"), ("shard", "split", "finish")}
"""The commands that connect without --endpoints."""


def run(*arguments: str, stdin: bytes | None = None, env: dict[str, str] | None = None) -> Result:
    return CliRunner().invoke(cli, arguments, input=stdin, env=env, prog_name="fastkv")


def every_command(group: click.Group = cli, path: tuple[str, ...] = ()) -> Iterable[tuple[str, ...]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield (*path, name)
        if isinstance(command, click.Group):
            yield from every_command(command, (*path, name))
