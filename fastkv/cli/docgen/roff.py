"""Renders the command reference as a man page, using the man(7) macros."""

from collections.abc import Iterable, Iterator

from fastkv.cli.docgen.model import Command, Paragraph

EXIT_STATUS = (
    ("0", "done"),
    ("1", "failed; see the error and its hint"),
    ("2", "usage or configuration error"),
    ("3", "not found"),
    ("4", "no leader, or no reachable node: nothing was done"),
    ("5", "outcome unknown: the write may or may not have been applied"),
)
FILES = (
    ("config/multi-node-cluster.yaml", "an example configuration; docs/configuration.md lists every key"),
    ("./data/NODE_ID", "a node's data directory"),
)


def man_page(described: Iterable[Command], version: str, environment: Iterable[tuple[str, str]]) -> str:
    """Return the text of `fastkv.1`. `environment` lists each environment variable with its description."""
    every = list(described)
    root = every[0]
    lines = [
        f'.TH FASTKV 1 "" "fastkv {version}" "User Commands"',
        ".SH NAME",
        r"fastkv \- " + _escape("a replicated, strongly consistent key-value store"),
        ".SH SYNOPSIS",
        ".B fastkv",
        ".I COMMAND",
        "[OPTIONS] [ARGUMENTS]",
        ".SH DESCRIPTION",
        *_paragraphs(root.paragraphs),
        ".PP",
        "Every command has",
        r".BR \-\-help .",
        ".SH COMMANDS",
    ]
    for command in every[1:]:
        lines += _section(command)
    lines += [".SH EXIT STATUS", *_terms(EXIT_STATUS), ".SH ENVIRONMENT", *_terms(environment)]
    lines += [".SH FILES", *_terms(FILES)]
    return "\n".join(lines) + "\n"


def _section(command: Command) -> Iterator[str]:
    yield f'.SS "{_escape(f"{command.name} {command.usage}")}"'
    yield from _paragraphs(command.paragraphs)
    yield from _terms((option.spelling, option.help) for option in command.options if not option.is_help)


def _paragraphs(paragraphs: Iterable[Paragraph]) -> Iterator[str]:
    for number, paragraph in enumerate(paragraphs):
        if number:
            yield ".PP"
        if paragraph.verbatim:
            yield ".nf"
            yield from map(_escape, paragraph.lines)
            yield ".fi"
        else:
            yield _escape(paragraph.text)


def _terms(pairs: Iterable[tuple[str, str]]) -> Iterator[str]:
    for term, text in pairs:
        yield ".TP"
        yield f'.B "{_escape(term)}"'
        yield _escape(text) or r"\&"


def _escape(text: str) -> str:
    """Escape backslashes, quotes and control lines so that roff prints the text literally."""
    text = text.replace("\\", r"\e").replace("-", r"\-").replace('"', r"\(dq").replace("'", r"\(aq")
    text = text.replace("`", r"\(ga").replace("…", "...").replace("~", r"\(ti").replace("^", r"\(ha")
    return r"\&" + text if text.startswith(".") else text
