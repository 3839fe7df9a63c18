"""Derives the manual's list of unsupported commands from the command table and the commands of a real Redis.

    python -m tests.api.redis.unsupported        # rewrites docs/redis.md
"""

import re
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from fastkv.api.redis.dispatch import COMMANDS
from tests.api.redis.real_redis import REFERENCE, RealRedis
from tests.core.redis.differential import parse
from tests.core.redis.local import LocalEngine
from tests.programs import find_program

PAGE = Path(__file__).parents[3] / "docs" / "redis.md"
TABLE = re.compile(r"(?<=<!-- generated: unsupported -->\n).*?(?=<!-- end -->)", re.DOTALL)
ALWAYS_FAIL = {b"debug", b"psync", b"swapdb", *(name for name, command in COMMANDS.items() if command.remedy)}
"""The table has these only for their error messages."""


def is_supported(name: bytes) -> bool:
    """Return whether a node executes a command, or a subcommand such as `client|id`."""
    command, _, subcommand = name.partition(b"|")
    if name in COMMANDS or command not in COMMANDS or COMMANDS[command].group:
        return name in COMMANDS and name not in ALWAYS_FAIL
    # The engine's handlers find their subcommands themselves.
    return not LocalEngine()(command, subcommand).startswith(b"-ERR unknown subcommand '")


def missing_commands(redis: RealRedis) -> Iterator[tuple[str, str]]:
    """Yield Redis' group and the name of each unsupported command. Its subcommands follow a supported one."""
    docs = parse(redis(b"command", b"docs")).value
    for name, described in sorted(zip(docs[::2], docs[1::2], strict=True)):
        fields = {field.value: value.value for field, value in zip(*[iter(described.value)] * 2, strict=True)}
        subcommands = sorted(each.value for each in fields.get(b"subcommands", [])[::2])
        missing = [each.partition(b"|")[2] for each in subcommands if not is_supported(each)]
        if not is_supported(name.value):
            yield fields[b"group"].decode(), name.value.decode().upper()
        elif missing:
            yield fields[b"group"].decode(), (name.value + b" " + b"/".join(missing)).decode().upper()


def derive(text: str, redis: RealRedis) -> str:
    """Return the page with a complete table."""
    groups = defaultdict(list)
    for group, name in missing_commands(redis):
        groups[group].append(name)
    rows = [f"| {group} | {', '.join(names)} |\n" for group, names in sorted(groups.items())]
    derived, count = TABLE.subn("".join(["| group | commands |\n|---|---|\n", *rows]), text)
    assert count == 1, f"{PAGE} has no markers for the table"
    return derived


if __name__ == "__main__":
    try:
        find_program(REFERENCE)
    except FileNotFoundError as error:
        sys.exit(str(error))
    with tempfile.TemporaryDirectory() as directory, closing(RealRedis(Path(directory))) as real:
        PAGE.write_text(derive(PAGE.read_text(), real))
