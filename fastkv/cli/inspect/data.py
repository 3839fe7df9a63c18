"""`fastkv inspect data`: lists each node's keys and checks that the nodes agree."""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from fastkv.cli.inspect.formatting import run_or_repeat, shortened, text_of, watch_option
from fastkv.cli.node_report import report_nodes
from fastkv.cli.options import db_option, endpoints_option, json_option, timeout_option
from fastkv.cli.output import Exit, argument_bytes, as_fields, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.errors import FastKVError

if TYPE_CHECKING:
    from fastkv.cli.inspect.comparison import Pair
    from fastkv.client import Item

DIFFERENCES_SHOWN = 1000


@click.command()
@click.option("--prefix", default="", help="Compare only the keys with this prefix.")
@click.option(
    "--limit", type=click.IntRange(min=0), default=100, show_default=True,
    help="The number of keys to show. All keys are compared, and differences are shown beyond this limit.",
)  # fmt: skip
@db_option()
@endpoints_option
@timeout_option
@watch_option
@json_option
@shard_scope(Scope.ONE)
def data(prefix: str, limit: int, endpoints: str, timeout_s: float, every_s: float | None, as_json: bool) -> None:
    """Show each node's data and check that the nodes agree.

    One database is compared. Each node reads from its own store. Replication lag during writes does not count as a
    difference. If a node cannot be read, the others are still compared.

    Exit status: 0 the nodes agree, 1 they differ, 4 a node cannot be read.

    \b
    Example:
      fastkv inspect data
      fastkv inspect data --prefix user: --limit 1000
    """

    def collect(addresses: str) -> dict[str, Any]:
        return asyncio.run(_compare_nodes(addresses, timeout_s, argument_bytes(prefix), limit))

    run_or_repeat(partial(report_nodes, endpoints, timeout_s, collect, _show, _exit_status, as_json=as_json), every_s)


def _exit_status(view: dict[str, Any]) -> Exit:
    if not view["agree"]:
        return Exit.FAILED
    return Exit.UNREACHABLE if "unread" in view else Exit.DONE


async def _compare_nodes(endpoints: str, timeout_s: float, prefix: bytes, limit: int) -> dict[str, Any]:
    from fastkv.cli.inspect.comparison import Agreement, Comparison, compare
    from fastkv.cli.node_status import connect_all, member_addresses

    result = Comparison()
    pairs = []
    differences = total = 0
    async with connect_all(await member_addresses(endpoints, timeout_s), timeout_s) as nodes:
        clients = {name: node for name, node in nodes.items() if not isinstance(node, FastKVError)}
        result.unread = {name: node for name, node in nodes.items() if isinstance(node, FastKVError)}
        async for pair in compare(clients, prefix, result):
            total += 1
            differs = pair.agreement is Agreement.DIFFERENT and differences < DIFFERENCES_SHOWN
            differences += differs
            if total <= limit or differs:
                pairs.append(_pair_fields(pair))
    if not result.revisions:
        raise next(iter(result.unread.values()))
    return {
        **_unread_fields(result.unread),
        "agree": not result.different,
        "keys": total,
        "behind": result.behind,
        "different": result.different,
        "nodes": {name: {"revision": result.revisions[name], "keys": result.keys[name]} for name in result.revisions},
        "pairs": pairs,
    }


def _unread_fields(unread: dict[str, FastKVError]) -> dict[str, Any]:
    """Return error fields for the nodes that could not be read, because the result is incomplete without them."""
    if not unread:
        return {}
    errors = {name: {"error": str(error), "code": error.code} for name, error in unread.items()}
    first = next(iter(unread.values()))
    return {"error": f"cannot read from {', '.join(unread)}", "code": first.code, "unread": errors}


def _pair_fields(pair: Pair) -> dict[str, Any]:
    """Return a key's JSON fields: the item of the first node that has it, and the nodes whose item differs."""
    having = {name: item for name, item in pair.items.items() if item is not None}
    first = next(iter(having.values()))
    described: dict[str, Any] = {
        **as_fields("key", pair.key),
        **_value_fields(first),
        "revision": first.revision,
        "version": first.version,
        "agreement": pair.agreement.value,
    }
    others = {
        name: None if item is None else {"revision": item.revision, **_value_fields(item)}
        for name, item in pair.items.items()
        if item != first
    }
    if others:
        described["elsewhere"] = others
    return described


def _value_fields(item: Item) -> dict[str, Any]:
    kind = {} if item.type == "string" else {"type": item.type}
    return {**({} if item.value is None and kind else as_fields("value", item.value or b"")), **kind}


def _value_text(fields: dict[str, Any]) -> str:
    return f"({fields['type']})" if "type" in fields else shortened(text_of(fields, "value"))


def _show(view: dict[str, Any]) -> None:
    rows = []
    for pair in view["pairs"]:
        style = {"different": "red", "behind": "yellow"}.get(pair["agreement"])
        rows.append(([text_of(pair, "key"), _value_text(pair), f"{pair['revision']:,}",
                      pair["agreement"]], style))
        for name, item in pair.get("elsewhere", {}).items():
            value = "(missing)" if item is None else _value_text(item)
            rows.append((["", value, "" if item is None else f"{item['revision']:,}", f"on {name}"], style))
    print_table(("key", "value", "revision", "nodes"), rows)
    if view["keys"] > len(view["pairs"]):
        click.echo(f"… {view['keys'] - len(view['pairs']):,} more; raise --limit to show them")
    for name, node in view["nodes"].items():
        click.echo(f"{name}: {node['keys']:,} keys at revision {node['revision']:,}")
    unread = view.get("unread", {})
    for name, why in unread.items():
        click.echo(f"{name}: {why['error']}", err=True)
    subject = "the reachable nodes" if unread else "the nodes"
    if view["different"]:
        click.echo(f"{subject} DIFFER in {view['different']:,} keys")
    elif view["behind"]:
        click.echo(f"{subject} agree; {view['behind']:,} keys are not replicated to all nodes yet")
    else:
        click.echo(f"{subject} agree")
