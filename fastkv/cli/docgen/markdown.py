"""Renders the command reference as Markdown: docs/cli.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from fastkv.cli.docgen.model import Command, Option, Paragraph, is_example

SHARED_BY = 4
"""An option is described once, under "Shared options", if at least this many commands define it identically."""

HEAD = """\
<!-- Generated from the commands by `scripts/docs.sh update` (fastkv/cli/docgen). Do not edit. -->
# Command line reference

`fastkv` is the same as `python -m fastkv`. Every command has `--help`. Colours and progress bars appear only on a
terminal, and `NO_COLOR` disables colours. `fastkv completion --help` explains how to set up completion for bash, zsh
and fish, and `fastkv man | man -l -` shows the man page.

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

Each command's section lists which of these options it accepts.
"""


def markdown_page(commands: Iterable[Command]) -> str:
    """Return the text of docs/cli.md."""
    subcommands = list(commands)[1:]
    shared = shared_options(subcommands)
    lines = [HEAD, *_option_table(shared), "\n## Commands\n", "| Command | Summary |", "|---|---|"]
    for command in subcommands:
        if " " not in (name := command.name.removeprefix("fastkv ")):
            lines.append(f"| [`{name}`](#{_anchor(command.name)}) | {_cell(command.summary)} |")
    groups = {command.name.rpartition(" ")[0] for command in subcommands}
    for command in subcommands:
        lines += _section(command, shared, is_group=command.name in groups)
    return "\n".join(lines).replace("\n\n\n", "\n\n").rstrip("\n") + "\n"


def shared_options(commands: Iterable[Command]) -> list[Option]:
    """Return the options that at least SHARED_BY commands have in common, the most widely used first."""
    uses = Counter(option for command in commands for option in command.options if not option.is_help)
    return [option for option, count in uses.most_common() if count >= SHARED_BY]


def _anchor(name: str) -> str:
    return name.replace(" ", "-")


def _section(command: Command, shared: Sequence[Option], *, is_group: bool) -> Iterator[str]:
    """Yield a command's lines. A group's usage and examples would only repeat those of its commands."""
    yield f"\n## {command.name}\n"
    if not is_group and command.usage != "[OPTIONS]":
        yield f"`{command.name} {command.usage}`\n"
    for paragraph in command.paragraphs:
        if not (is_group and is_example(paragraph)):
            yield from _paragraph(paragraph)
    if own := [option for option in command.options if not option.is_help and option not in shared]:
        yield from _option_table(own)
    if flags := ", ".join(f"`{option.flag}`" for option in command.options if option in shared):
        yield f"\n[Shared options](#shared-options): {flags}."


def _option_table(options: Iterable[Option]) -> Iterator[str]:
    yield "| Option | Description |"
    yield "|---|---|"
    for option in options:
        yield f"| `{_cell(option.spelling)}` | {_cell(_escaped(option.help))} |"


def _paragraph(paragraph: Paragraph) -> Iterator[str]:
    if is_example(paragraph):
        body = "\n".join(line.strip() for line in paragraph.lines[1:])
        yield f"```text\n{body}\n```\n"
    elif paragraph.verbatim:
        body = "\n".join(paragraph.lines)
        yield f"```text\n{body}\n```\n"
    else:
        yield "\n".join(map(_escaped, paragraph.lines)) + "\n"


def _escaped(text: str) -> str:
    """Escape Markdown emphasis and HTML outside of backquotes."""
    parts = text.split("`")
    parts[::2] = [part.replace("*", r"\*").replace("<", "&lt;").replace("_", r"\_") for part in parts[::2]]
    return "`".join(parts)


def _cell(text: str) -> str:
    return text.replace("|", r"\|")
