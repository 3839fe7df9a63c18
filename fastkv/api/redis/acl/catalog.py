"""Derives the catalog for the command rules of roles from the declarations of the commands."""

from collections.abc import Mapping

from fastkv._core.redis.declarations.command_spec import CATEGORIES
from fastkv._core.redis.declarations.command_table import EXEC_METRIC, MULTI_METRIC
from fastkv.api.redis.command_table import Command, with_engine_subcommands
from fastkv.api.redis.commands.command_flags import categories_of
from fastkv.service.access.command_catalog import CommandCatalog, CommandFacts

WIDENING_RIGHTS = {
    "acl|getuser": "users",
    "client|kill": "members",
    "client|list": "status",
    "client|unblock": "members",
    "config|set": "members",
}
"""The commands that work without their right, but then affect only the user itself."""


def build_catalog(table: Mapping[bytes, Command]) -> CommandCatalog:
    """Return the catalog of these commands."""
    commands = [
        CommandFacts(
            each.name, categories_of(each), each.permission or WIDENING_RIGHTS.get(each.name, ""),
            is_exempt=not each.requires_auth,
        )
        for each in with_engine_subcommands(table).values()
        if each.on_session or not each.group
    ]  # fmt: skip
    rows = {name: each.engine.metric for name, each in table.items() if each.engine}
    return CommandCatalog(commands, CATEGORIES, rows | {b"multi": MULTI_METRIC, b"exec": EXEC_METRIC})
