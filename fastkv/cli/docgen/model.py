"""Describes the commands as plain data for the renderers."""

import inspect
from collections.abc import Iterator
from dataclasses import dataclass

import click

VERBATIM = "\b"
"""click's marker for a paragraph that must not be rewrapped."""


@dataclass(frozen=True, slots=True)
class Paragraph:
    """A paragraph of help text, which may be rewrapped unless it is `verbatim`."""

    lines: tuple[str, ...]
    verbatim: bool

    @property
    def text(self) -> str:
        """The lines joined by spaces."""
        return " ".join(self.lines)


@dataclass(frozen=True, slots=True)
class Option:
    """A command-line option."""

    spelling: str
    """For example, `--limit N`."""
    help: str
    """The description, with the default, range and environment variable."""

    @property
    def flag(self) -> str:
        """The first name, without the value, such as `--limit`."""
        return self.spelling.split()[0].rstrip(",")

    @property
    def is_help(self) -> bool:
        """Whether it is `--help`, which every command has."""
        return self.spelling.endswith("--help")


@dataclass(frozen=True, slots=True)
class Command:
    """A command or command group."""

    name: str
    """The full name, such as `fastkv cluster up`."""
    usage: str
    """The usage after the name, such as `[OPTIONS] KEY VALUE`."""
    paragraphs: tuple[Paragraph, ...]
    options: tuple[Option, ...]

    @property
    def examples(self) -> tuple[str, ...]:
        """The lines of its example."""
        return tuple(
            line.strip() for paragraph in self.paragraphs if is_example(paragraph) for line in paragraph.lines[1:]
        )


def is_example(paragraph: Paragraph) -> bool:
    """Return whether a paragraph is the command's example."""
    return paragraph.verbatim and paragraph.lines[0].strip() == "Example:"


def commands(group: click.Command, name: str = "fastkv", parent: click.Context | None = None) -> Iterator[Command]:
    """Yield `group`, then all of its subcommands, depth first in alphabetical order."""
    context = click.Context(group, info_name=name.rpartition(" ")[2], parent=parent, **group.context_settings)
    below: list[tuple[str, click.Command]] = []
    if isinstance(group, click.Group):
        for sub in sorted(group.list_commands(context)):
            found = group.get_command(context, sub)
            assert found is not None, f"{name} lists the unknown command {sub}"
            if not found.hidden:
                below.append((sub, found))
    yield _describe(group, name, context)
    for sub, found in below:
        yield from commands(found, f"{name} {sub}", context)


def _describe(command: click.Command, name: str, context: click.Context) -> Command:
    return Command(
        name=name,
        usage=" ".join(command.collect_usage_pieces(context)),
        paragraphs=tuple(_paragraphs(command.help or "")),
        options=tuple(_options(command, context)),
    )


def _paragraphs(text: str) -> Iterator[Paragraph]:
    for block in inspect.cleandoc(text).split("\n\n"):
        lines = block.strip("\n").splitlines()
        if lines and lines[0].strip() == VERBATIM:
            yield Paragraph(tuple(lines[1:]), verbatim=True)
        elif lines:
            yield Paragraph(tuple(line.strip() for line in lines), verbatim=False)


def _options(command: click.Command, context: click.Context) -> Iterator[Option]:
    """Yield a command's options. click's own formatting of defaults and ranges differs between its versions."""
    for parameter in command.get_params(context):
        if isinstance(parameter, click.Option) and not parameter.hidden:
            names = ", ".join([*parameter.opts, *parameter.secondary_opts])
            value = "" if parameter.is_flag else f" {_value(parameter)}"
            yield Option(names + value, " ".join(_help(parameter)))


def _value(option: click.Option) -> str:
    if option.metavar:
        return option.metavar
    if isinstance(option.type, click.Choice):
        return "|".join(map(str, option.type.choices))
    if isinstance(option.type, click.Path):
        return "FILE" if option.type.file_okay else "DIR"
    return {"integer": "N", "float": "NUMBER"}.get(option.type.name.removesuffix(" range"), "TEXT")


def _help(option: click.Option) -> Iterator[str]:
    if option.is_eager and "--help" in option.opts:
        yield "Show this message and exit."
        return
    if option.help:
        yield option.help
    facts = []
    if option.show_default:
        facts.append(f"default: {option.default}")
    if isinstance(option.type, click.IntRange | click.FloatRange):
        facts += _range(option.type)
    if option.envvar:
        facts.append(f"also {option.envvar}")
    if facts:
        yield f"[{'; '.join(facts)}]"


def _range(limits: click.IntRange | click.FloatRange) -> Iterator[str]:
    if limits.min is not None and limits.max is not None:
        yield f"{limits.min} to {limits.max}"
    elif limits.min is not None:
        yield f"above {limits.min}" if limits.min_open else f"{limits.min} or more"
