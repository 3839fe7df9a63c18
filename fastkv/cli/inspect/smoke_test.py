"""`fastkv inspect test`: a smoke test of put, get and delete through every node."""

import asyncio
import itertools
import secrets
import sys
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

import click

from fastkv.cli.node_report import report_nodes
from fastkv.cli.options import data_options
from fastkv.cli.output import Exit, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.errors import FastKVError, Moved, OutcomeUnknown

if TYPE_CHECKING:
    from fastkv.client import AsyncClient

Step = dict[str, Any]
PREFIX = "fastkv-inspect-test/"
MAX_KEYS = 1000
"""How many random keys are tried to find one that belongs to a shard."""


@click.command(name="test")
@data_options
@shard_scope(Scope.ONE)
def smoke_test(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Write a key through each node, read it on every node, and delete it.

    The keys start with "fastkv-inspect-test/". Exit status: 0 every step passed, 1 a step failed.

    \b
    Example:
      fastkv inspect test
    """

    def collect(addresses: str) -> dict[str, Any]:
        steps = asyncio.run(_test_all(addresses, timeout_s))
        return {"passed": all(step["passed"] for step in steps), "steps": steps}

    sys.exit(report_nodes(endpoints, timeout_s, collect, _show, _exit_status, as_json=as_json))


def _exit_status(view: dict[str, Any]) -> Exit:
    return Exit.DONE if view["passed"] else Exit.FAILED


def _show(view: dict[str, Any]) -> None:
    rows = [
        ([step["step"], step["node"], "passed" if step["passed"] else "FAILED", step["found"]],
         "green" if step["passed"] else "red")
        for step in view["steps"]
    ]
    print_table(("step", "node", "", "found"), rows)
    click.echo("every node accepts writes and reads them back" if view["passed"] else "at least one step FAILED")


async def _test_all(endpoints: str, timeout_s: float) -> list[Step]:
    """Run the test through every member. An unreachable member gets only a failed `connect` step."""
    from fastkv.cli.node_status import connect_all, member_addresses

    async with connect_all(await member_addresses(endpoints, timeout_s), timeout_s) as nodes:
        clients = {name: node for name, node in nodes.items() if not isinstance(node, FastKVError)}
        results = await asyncio.gather(*(_test_through(writer, clients) for writer in clients))
    down = [_step_result("connect", name, node, ...) for name, node in nodes.items() if isinstance(node, FastKVError)]
    return [*down, *itertools.chain.from_iterable(results)]


async def _test_through(writer: str, clients: dict[str, AsyncClient]) -> list[Step]:
    """Put a key through one node and read it on every node, then delete it and read it again."""
    value = secrets.token_hex(8)

    async def read_everywhere(name: str, expected: str | None) -> list[Step]:
        found = await asyncio.gather(*(_outcome(_read(client, key)) for client in clients.values()))
        return [_step_result(name, reader, text, expected) for reader, text in zip(clients, found, strict=True)]

    for _ in range(MAX_KEYS):
        key = f"{PREFIX}{secrets.token_hex(8)}"
        if not isinstance(put := await _outcome(clients[writer].put(key, value)), Moved):
            break
    steps = [_step_result("put", writer, put, ...)]
    if isinstance(put, FastKVError) and not isinstance(put, OutcomeUnknown):
        return steps  # the put was not applied
    steps += await read_everywhere(f"get after put on {writer}", value)
    steps.append(_step_result("delete", writer, await _outcome(clients[writer].delete(key)), True))
    return steps + await read_everywhere(f"get after delete on {writer}", None)


def _step_result(name: str, node: str, found: object, expected: object) -> Step:
    """Return the result of a step. An `expected` of `...` accepts anything but an error."""
    passed = found == expected or (expected is ... and not isinstance(found, FastKVError))
    return {"step": name, "node": node, "passed": passed, "found": "" if passed else str(found)}


async def _outcome(operation: Awaitable[object]) -> object:
    try:
        return await operation
    except FastKVError as error:
        return error


async def _read(client: AsyncClient, key: str) -> str | None:
    return (await client.get(key)).text
