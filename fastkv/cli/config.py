"""`fastkv config`: validate and print a node's configuration without starting it, or change a running cluster's."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import cluster_options, json_option, node_options
from fastkv.cli.output import Exit, exit_on_error, fail, print_json, print_table, warn_of_missing
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard_choice import connect_to_shard
from fastkv.config import NodeConfig, Origins, load_with_origins
from fastkv.config.fields import rules
from fastkv.config.names import find_setting
from fastkv.config.settings import SECTIONS
from fastkv.errors import ConfigError


@click.group()
def config() -> None:
    """Validate a node's configuration, or change a setting without a restart.

    \b
    Example:
      fastkv config check --config cluster.yaml --node-id node-1
      fastkv config set logging.level debug
    """


@config.command(name="get")
@cluster_options
@shard_scope(Scope.ONE)
def get_settings(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the settings that can change without a restart, as each node uses them now.

    \b
    Example:
      fastkv config get
    """
    _show_live({"do": "settings"}, endpoints, timeout_s, as_json)


@config.command(name="set", context_settings={"ignore_unknown_options": True})      # a value may be negative
@click.argument("name")
@click.argument("value")
@cluster_options
@shard_scope(Scope.NAMED)
def set_setting(name: str, value: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Set NAME to VALUE on all nodes, until they restart. `fastkv config get` lists the names.

    If there are several shards, this requires --shard, and covers the nodes of that shard.

    Exit status: 0 all nodes have the new value, 1 some did not answer.

    \b
    Example:
      fastkv config set logging.slow_log_us 2ms
      fastkv config set limits.address_requests_per_s 5000
    """
    name = find_setting(name) or name
    if _show_live({"do": "configure", "settings": {name: value}}, endpoints, timeout_s, as_json)["missing"]:
        sys.exit(Exit.FAILED)


def _show_live(request: dict[str, Any], endpoints: str, timeout_s: float, as_json: bool) -> dict[str, Any]:
    with exit_on_error(as_json=as_json), connect_to_shard(endpoints, timeout_s) as kv:
        response = kv.admin(request)
    if as_json:
        print_json(response)
        return response
    nodes = response["settings"]
    names = request.get("settings") or next(iter(nodes.values()))
    rows = [([name, *(str(values.get(name, "-")) for values in nodes.values())], None) for name in names]
    print_table(["SETTING", *nodes], rows)
    warn_of_missing(response)
    return response


@config.command()
@node_options
@json_option
@shard_scope(Scope.NO_CLUSTER)
def check(config: Path | None, as_json: bool, **flags: object) -> None:
    """Validate and print the settings that `fastkv serve` would use.

    Prints each setting with its value and source, without starting a node. Reports the same errors as `fastkv serve`
    would with the same options, environment and file. Also fails if other nodes would reject this node's certificate,
    and warns if a certificate expires soon.

    Exit status: 0 valid, 1 the node's data is in another directory, 2 invalid setting or certificate.

    \b
    Example:
      fastkv config check --config cluster.yaml --node-id node-1
      fastkv config check --data-dir /srv/fastkv --json
    """
    require_server()
    from fastkv.offline.bootstrap_check import check_first_start
    from fastkv.server.certificates import load_tls

    with exit_on_error(as_json=as_json):
        node_config, origins = load_with_origins(config, os.environ, flags)
        tls = load_tls(node_config)
        if tls is not None and tls.errors:
            raise ConfigError("tls: other nodes will reject this node: " + "; ".join(tls.errors))
        try:
            first = check_first_start(node_config)
        except OSError as error:
            fail(f"cannot start: {error}", "STORAGE_ERROR", Exit.FAILED, as_json=as_json)
    for warning in tls.warnings if tls else ():
        click.echo(f"warning: {warning}", err=True)
    settings = _settings(node_config)
    sources = {name: _source(name, node_config, origins) for name in settings}
    if as_json:
        node = {"node_id": node_config.node_id, "data_dir": str(node_config.data_dir), "has_data": not first}
        print_json({**node, "settings": settings, "sources": sources})
        return
    name_width, value_width = max(map(len, settings)), max(len(str(value)) for value in settings.values())
    for name, value in settings.items():
        shown = "unset" if value is None else str(value).lower() if isinstance(value, bool) else str(value)
        click.echo(f"{name:<{name_width}}  {shown:<{value_width}}  {sources[name]}")
    click.echo()
    click.echo(f"{node_config.node_id} of cluster {node_config.cluster.name}: {first or node_config.data_dir}")


def _settings(node_config: NodeConfig) -> dict[str, Any]:
    """Return the value of every setting, keyed by its dotted name."""
    settings: dict[str, Any] = {}
    for section, kind in SECTIONS.items():
        values = node_config.section(section)
        settings |= {f"{section}.{key}": getattr(values, key) for key in rules(kind)}
        if section == "cluster":
            settings["cluster.data_dir"] = str(values.data_dir)
            for node_id, address in values.nodes.items():
                settings[f"cluster.nodes.{node_id}.raft"] = str(address.raft)
                settings[f"cluster.nodes.{node_id}.http"] = str(address.http)
                settings |= {f"cluster.nodes.{node_id}.site": address.site} if address.site else {}
    return settings


def _source(name: str, node_config: NodeConfig, origins: Origins) -> str:
    """Return the source of a setting, or of the node address that the setting is derived from."""
    if name.startswith("cluster.nodes."):
        name = name.rpartition(".")[0]
    elif name.startswith("server.") and origins.location(name) == "default":
        name = f"cluster.nodes.{node_config.node_id}"
    return origins.location(name)
