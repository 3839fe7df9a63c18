"""Parses key and value arguments, which are data even if they look like options."""

import io
import itertools
import os
import re
import stat
import sys
from typing import BinaryIO

import click

from fastkv.cli.output import argument_bytes

STANDARD_INPUT = "-"
_LONG_OPTION = re.compile(r"--[A-Za-z][A-Za-z0-9-]*")


class RawArgsCommand(click.Command):
    """A command whose positional arguments may start with a dash.

    `put balance -5` and `put flags -Xmx1g` need no `--`. An unknown long option is still an error, so that a misspelled
    `--if-revision` does not become a value.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Separate options from positional arguments, then let click parse them."""
        known = [option for option in self.get_params(ctx) if isinstance(option, click.Option)]
        names = {name for option in known for name in (*option.opts, *option.secondary_opts)}
        with_value = {name for option in known if not option.is_flag for name in option.opts}
        options: list[str] = []
        positional: list[str] = []
        rest = iter(args)
        for argument in rest:
            name = argument.partition("=")[0]
            if argument == "--":
                positional += rest
            elif name in names or _LONG_OPTION.fullmatch(name):
                options += (argument, *itertools.islice(rest, argument in with_value))
            else:
                positional.append(argument)
        return super().parse_args(ctx, [*options, "--", *positional])


class ExecCommand(RawArgsCommand):
    """A command that runs a child command, given after `--` and passed as the `command` parameter."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Split off the child command, then parse the remaining arguments."""
        import shutil  # it loads three compression libraries, which no other command here needs

        own, child = _split_at_separator(args)
        if child and child[0].startswith("-"):    # not a program name, but an argument after its own --
            positional, child = _split_at_separator(child)
            own = [*own, "--", *positional]
        rest = super().parse_args(ctx, own)
        if ctx.params["command"] and not ctx.resilient_parsing:
            ctx.fail(f"unexpected argument {ctx.params['command'][0]!r}; put the command to run after --")
        if child and shutil.which(child[0]) is None and not ctx.resilient_parsing:
            ctx.fail(f"command not found: {child[0]!r}")
        ctx.params["command"] = tuple(child)
        return rest


def _split_at_separator(args: list[str]) -> tuple[list[str], list[str]]:
    """Return the arguments before and after the first `--`."""
    at = args.index("--") if "--" in args else len(args)
    return args[:at], args[at + 1 :]


def value_bytes(argument: str) -> bytes:
    """Return the bytes of a value argument, or of standard input if the argument is "-".

    In `while read key value; do fastkv put "$key" "$value"; done < FILE`, standard input belongs to the loop, and "-"
    is a literal value. The file position reveals this case: a file redirected to this command alone is at offset 0.
    """
    if argument != STANDARD_INPUT or _stdin_partly_read():
        return argument_bytes(argument)
    return read_all(sys.stdin.buffer)


def read_all(file: BinaryIO) -> bytes:
    """Read the rest of a file. Raises OSError with the file's name on failure."""
    try:
        return file.read()
    except OSError as error:
        name = file.name if isinstance(file.name, str) else "standard input"
        raise OSError(error.errno, error.strerror, name) from None


def _stdin_partly_read() -> bool:
    try:
        descriptor = sys.stdin.fileno()
        return stat.S_ISREG(os.fstat(descriptor).st_mode) and os.lseek(descriptor, 0, os.SEEK_CUR) > 0
    except io.UnsupportedOperation:
        return False  # not a real file, as in tests
