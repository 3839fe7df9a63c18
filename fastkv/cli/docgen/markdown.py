"""Renders the command reference as Markdown: docs/cli.md."""

import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from fastkv.cli.docgen.model import Command, Option

SHARED_BY = 5
"""An option is described under "Shared options" if at least this many commands define it identically."""
LINKED_FROM = 3
"""A section links to another command if that describes at least this many of its options. Fewer are repeated."""
WIDTH = 120

HEAD = """\
<!-- Generated from the commands by `scripts/docs.sh update` (fastkv/cli/docgen). Do not edit. -->
# Command line reference

This page lists the commands and their options. `--help` and `fastkv man | man -l -` add details and examples.

`fastkv` is the same as `python -m fastkv`. Colours and progress bars appear only on a terminal, and `NO_COLOR` disables
colours.

## Exit statuses and errors

| Exit status | Meaning |
|---|---|
| 0 | done |
| 1 | failed; see the error and its hint |
| 2 | usage or configuration error |
| 3 | not found |
| 4 | no leader, or no reachable node: nothing was done |
| 5 | outcome unknown: the write may or may not have been applied |

An error is printed on standard error as `error: …`, followed by `hint: …` unless the message already explains what to
do. With `--json`, an error is printed on standard output as `{"error", "code", "hint"}`.
[Failures](failures.md#error-codes) describes the codes.

## Shared options

The commands' sections do not repeat these options. If a section has an option of the same name, that one applies.
"""


def markdown_page(commands: Iterable[Command]) -> str:
    """Return the text of docs/cli.md."""
    subcommands = list(commands)[1:]
    groups = {command.name.rpartition(" ")[0] for command in subcommands}
    leaves = [command for command in subcommands if command.name not in groups]
    shared = shared_options(leaves)
    # An option's home is the command with the shortest name that has it: `serve`, not `config check`.
    homes: dict[Option, Command] = {}
    for command in sorted(leaves, key=lambda command: len(command.name)):
        for option in command.options:
            if not option.is_help and option not in shared:
                homes.setdefault(option, command)
    index = ", ".join(_link(command) for command in subcommands if " " not in _short_name(command))
    lines = [HEAD, *_shared_table(shared, leaves), "\n## Commands\n", _wrapped(index)]
    for command in subcommands:
        lines += _section(command, homes, is_group=command.name in groups)
    return "\n".join(lines).replace("\n\n\n", "\n\n").rstrip("\n") + "\n"


def shared_options(commands: Iterable[Command]) -> list[Option]:
    """Return the options that at least SHARED_BY commands have in common, the most widely used first."""
    uses = Counter(option for command in commands for option in command.options if not option.is_help)
    return [option for option, count in uses.most_common() if count >= SHARED_BY]


def _shared_table(shared: Iterable[Option], leaves: Sequence[Command]) -> Iterator[str]:
    yield "| Option | Description | Commands |"
    yield "|---|---|---|"
    first_flags: dict[str, str] = {}
    for option in shared:
        scope = _scope(option, leaves)
        first = first_flags.setdefault(scope, option.flag)
        yield f"{_row(option)} {scope if first == option.flag else f'As for `{first}`'} |"


def _scope(option: Option, leaves: Sequence[Command]) -> str:
    """Name the commands that have a flag or, if that is shorter, those that lack it."""
    having = [command for command in leaves if option.flag in {each.flag for each in command.options}]
    lacking = [command for command in leaves if command not in having]
    return min(_names(having, lacking), f"All except {_names(lacking, having)}" if lacking else "All", key=len)


def _names(commands: Iterable[Command], others: Iterable[Command]) -> str:
    """List commands. A group stands for its commands, unless one of them is among `others`."""
    mixed = {_short_name(command).split()[0] for command in others}
    names = (name if name.split()[0] in mixed else name.split()[0] for name in map(_short_name, commands))
    return ", ".join(f"`{name}`" for name in dict.fromkeys(names))


def _short_name(command: Command) -> str:
    return command.name.removeprefix("fastkv ")


def _link(command: Command) -> str:
    return f"[`{_short_name(command)}`](#{command.name.replace(' ', '-')})"


def _wrapped(text: str) -> str:
    return textwrap.fill(text, WIDTH, break_long_words=False, break_on_hyphens=False)


def _section(command: Command, homes: Mapping[Option, Command], *, is_group: bool) -> Iterator[str]:
    """Yield a command's lines. A group's usage would only repeat those of its commands."""
    yield f"\n## {command.name}\n"
    if not is_group and (arguments := command.usage.removeprefix("[OPTIONS]")):
        yield f"`{command.name}{arguments}`\n"
    yield "\n".join(map(_escaped, command.paragraphs[0].lines)) + "\n"
    options = [option for option in command.options if option in homes]
    counts = Counter(homes[option] for option in options)
    linked = [home for home, count in counts.items() if home != command and count >= LINKED_FROM]
    own = [option for option in options if homes[option] not in linked]
    yield from (f"* `{option.spelling}`: {_escaped(option.help)}" for option in own)
    for home in linked:
        flags = ", ".join(f"`{option.flag}`" for option in options if homes[option] == home)
        yield "\n" + _wrapped(f"Options as for {_link(home)}: {flags}.")


def _row(option: Option) -> str:
    return f"| `{_cell(option.spelling)}` | {_cell(_escaped(option.help))} |"


def _escaped(text: str) -> str:
    """Escape Markdown emphasis and HTML outside of backquotes."""
    parts = text.split("`")
    parts[::2] = [part.replace("*", r"\*").replace("<", "&lt;").replace("_", r"\_") for part in parts[::2]]
    return "`".join(parts)


def _cell(text: str) -> str:
    return text.replace("|", r"\|")
