"""Declares what a command covers in a sharded deployment. `shard_choice` acts on the declaration."""

from collections.abc import Callable
from typing import Any, NamedTuple

import click

from fastkv.cli.options import store_in_context
from fastkv.wire.shard_scope import Scope as Scope

_shard_option = click.option(
    "--shard", metavar="NAME", expose_value=False, callback=store_in_context,
    help="The shard to cover, if the cluster is sharded. See docs/shard-scopes.md.",
)  # fmt: skip


class Declaration(NamedTuple):
    """The arguments of `shard_scope`."""

    scope: Scope
    changes: bool


def shard_scope[Function: Callable[..., Any]](scope: Scope, *, changes: bool = False) -> Callable[[Function], Function]:
    """Return the decorator that declares a command's scope. Put it directly above the function.

    A command with `Scope.ONE` or `Scope.NAMED` gets --shard. It finds its shard with `shard_choice`.

    Args:
        scope: What the command covers.
        changes: Whether a command with `Scope.ONE` changes its shard, and so must be certain which one is meant.
    """

    def declare(function: Function) -> Function:
        vars(function)["shard_scope"] = Declaration(scope, changes)
        return _shard_option(function) if scope & (Scope.ONE | Scope.NAMED) else function

    return declare


def declaration_of(command: click.Command) -> Declaration | None:
    """Return a command's declaration, or None if it lacks one."""
    return getattr(command.callback, "shard_scope", None)
