"""Renders the command reference as Markdown: docs/cli.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fastkv.cli.docgen.model import Command, Paragraph, is_example

HEAD = """\
<!-- Made by `scripts/docs.sh update` from the commands themselves (fastkv/cli/docgen). Do not edit. -->
# The command line

`fastkv` is the same as `python -m fastkv`. Every command has `--help`. With `--json` it answers in JSON, errors too.
`--endpoints` (or `FASTKV_ENDPOINTS`) names raw-TCP addresses of the nodes; one that answers is enough. Colours and
progress bars appear on a terminal only, and not with `NO_COLOR`.

| exit status | means |
|---|---|
| 0 | done |
| 1 | failed: an error says why, and a hint what to do |
| 2 | wrong usage or configuration |
| 3 | not found |
| 4 | no leader, or no node that answers: nothing was done |
| 5 | unknown: the write may or may not have been done |

An error is a line `error: …` on standard error. If its text does not say what to do, a line `hint: …` follows. With
`--json` an error is `{"error", "code", "hint"}` on standard output. [Failures](failures.md#error-codes) explains the
codes.

`fastkv completion --help` says how to complete commands in bash, zsh and fish. `fastkv man | man -l -` shows the man
page.
"""


def markdown_page(described: Iterable[Command]) -> str:
    """Return the text of docs/cli.md."""
    every = list(described)[1:]
    lines = [HEAD, "| command | does |", "|---|---|"]
    lines += [f"| [`{command.name}`](#{_anchor(command.name)}) | {_cell(command.summary)} |" for command in every]
    for command in every:
        lines += _section(command)
    return "\n".join(lines) + "\n"


def _anchor(name: str) -> str:
    return name.replace(" ", "-")


def _section(command: Command) -> Iterator[str]:
    yield f"\n## {command.name}\n"
    yield f"```text\n{command.name} {command.usage}\n```\n"
    for paragraph in command.paragraphs:
        yield from _paragraph(paragraph)
    options = [option for option in command.options if not option.is_help]
    if options:
        yield "| option | meaning |"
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
