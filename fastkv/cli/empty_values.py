"""Refuses empty options and variables, which usually come from an unset shell variable (docs/adr/0166).

click passes an empty option on, and ignores an empty variable. Either would drop a check or select a default.
"""

import os
from collections.abc import Callable
from functools import cache, partial
from typing import Any

import click
from click.core import ParameterSource

DATA = {"key", "value", "prefix", "command", "--value", "--note", "--start", "--end", "--prefix", "--delete-prefix"}
"""Parameters that hold data. Their commands decide whether it may be empty."""
TLS = {"--ca", "--cert", "--key", "--trusted-network"}
"""Their variables are off if they are empty, which overrides the container's defaults and exposes no credentials."""

type Callback = Callable[[click.Context, click.Parameter, Any], Any]


@cache
def refuse_empty_values(command: click.Command) -> click.Command:
    """Add the check to the optional parameters of a command and its subcommands, and return the command."""
    for parameter in command.params:
        if not parameter.required and (DATA | TLS).isdisjoint(parameter.opts):
            parameter.callback = partial(_check, parameter.callback)
    for subcommand in command.commands.values() if isinstance(command, click.Group) else ():
        refuse_empty_values(subcommand)
    return command


def _check(callback: Callback | None, context: click.Context, parameter: click.Parameter, value: Any) -> Any:
    if context.get_parameter_source(parameter.name) is ParameterSource.COMMANDLINE:
        if value == "" or (isinstance(value, tuple) and "" in value):
            raise click.BadParameter("it must not be empty; give it a value, or omit it.", context, parameter)
    elif isinstance(parameter.envvar, str) and os.environ.get(parameter.envvar) == "":
        raise click.UsageError(f"{parameter.envvar} is empty: give it a value, or unset it", context)
    return callback(context, parameter, value) if callback else value
