"""`fastkv cluster`: start and stop a local cluster, or show the status of any cluster."""

import os
import shlex
import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from fastkv.cli.installation import require_server
from fastkv.cli.local_cluster import detached
from fastkv.cli.local_cluster.plan import (
    DEFAULT_CLUSTER,
    ClusterPlan,
    check_members,
    check_ports,
    check_postgres,
    check_secured,
    clean,
    clean_postgres,
    create_credentials,
    default_etcd_ports,
    make_plan,
)
from fastkv.cli.local_cluster.processes import running_nodes
from fastkv.cli.local_cluster.supervisor import supervise
from fastkv.cli.node_report import report_nodes
from fastkv.cli.options import (
    NonEmptyPath,
    Seconds,
    config_option,
    data_dir_option,
    endpoints_option,
    json_option,
    log_format_option,
    log_level_option,
    timeout_option,
)
from fastkv.cli.output import Exit, exit_on_error, fail, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.config import data_dir_override
from fastkv.errors import FastKVError
from fastkv.model.shard_map import MAX_SHARDS
from fastkv.model.sites import MAX_SITES

DEFAULT_DATA_DIR = str(DEFAULT_CLUSTER["cluster"]["data_dir"])
MAX_NODES = 99
REDIS_CLUSTER_PORT = 7000


@click.group()
def cluster() -> None:
    """Run a local cluster, or show a cluster's status.

    \b
    Example:
      fastkv cluster up --detach
      fastkv cluster status
      fastkv cluster stop
    """


@cluster.command(context_settings={"allow_extra_args": True})
@config_option
@click.option("--nodes", type=click.IntRange(1, MAX_NODES), help="Number of nodes. [default: from the configuration]")
@click.option(
    "--shards", type=click.IntRange(1, MAX_SHARDS),
    help="Start this many clusters as shards, with Redis Cluster ports from 7000 unless others are given.",
)
@click.option("--sites", type=click.IntRange(2, MAX_SITES), help="Start the nodes in each of the sites a, b and so on.")
@data_dir_option
@click.option("--base-http-port", type=int, help="The HTTP port of node-1. Other nodes use the following ports.")
@click.option("--base-raft-port", type=int, help="The binary protocol port of node-1. Others use the following ports.")
@click.option(
    "--base-etcd-port", type=int,
    help="The etcd port of node-1. Others use the following ports. 0: none. [default: 2379 if node-1 is on port 9001]",
)
@click.option(
    "--base-redis-cluster-port", type=int,
    help="Serve Redis Cluster clients: node-1 on this port, others on the following.",
)
@click.option(
    "--postgres", metavar="DSN",
    help="Mirror each node's store to its own schema in this PostgreSQL database: postgresql://USER@HOST/DB. "
    "Pass the password in KV_DB_PASSWORD, because other users can see arguments.",
)
@click.option(
    "--secure", is_flag=True,
    help="Enable TLS and authentication, with a generated CA and the user `admin`. Both are kept in DATA_DIR/certs.",
)  # fmt: skip
@click.option("--clean", "clean_first", is_flag=True, help="Delete any existing cluster data first.")
@click.option("--detach", is_flag=True, help="Run in the background. Stop it with `fastkv cluster stop`.")
@click.option(
    "--wait", "deadline_s", type=Seconds(min=0.1), default=60.0, show_default=True, metavar="SECONDS",
    help="How long to wait for a leader.",
)  # fmt: skip
@log_level_option
@log_format_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def up(
    config: Path | None,
    nodes: int | None,
    shards: int | None,
    sites: int | None,
    data_dir: Path | None,
    base_http_port: int | None,
    base_etcd_port: int | None,
    base_redis_cluster_port: int | None,
    base_raft_port: int | None,
    postgres: str | None,
    secure: bool,
    clean_first: bool,
    detach: bool,
    deadline_s: float,
    log_level: str | None,
    log_format: str | None,
    as_json: bool,
) -> None:
    """Start a cluster on this machine and wait for a leader.

    In the foreground, prints the nodes' logs until Ctrl-C, which stops all nodes. If a node exits, prints the command
    that restarts it.

    \b
    Example:
      fastkv cluster up --config config/multi-node-cluster.yaml
      fastkv cluster up --secure
      fastkv cluster up --shards 3
      fastkv cluster up --sites 2
      fastkv cluster up --nodes 5 --base-http-port 8181 --base-raft-port 9101 --data-dir /tmp/five --detach
    """
    require_server()
    if click.get_current_context().args:        # click would quote them, and they may be part of a connection string
        raise click.UsageError("unexpected extra arguments: put a value that contains spaces in quotes")
    if as_json and not detach:
        raise click.UsageError("--json requires --detach: in the foreground, the output is the nodes' logs")
    levels = (("--log-level", log_level), ("--log-format", log_format))
    serve_options = tuple(part for option, value in levels if value is not None for part in (option, value))
    with exit_on_error(as_json=as_json):
        plan_with = partial(
            make_plan,
            os.environ,
            config=config,
            nodes=nodes,
            data_dir=data_dir,
            base_http_port=base_http_port,
            redis_cluster_ports=_ports_from(base_redis_cluster_port or (shards and REDIS_CLUSTER_PORT)),
            shards=shards or 0,
            sites=sites or 0,
            base_raft_port=base_raft_port,
            postgres=postgres,
            secure=secure,
            serve_options=serve_options,
        )
        plan = plan_with(etcd_ports=_ports_from(base_etcd_port))
        detached.check_not_running(plan.data_dir)
        check_ports(plan)
        if base_etcd_port is None:
            try:
                plan = plan_with(etcd_ports=default_etcd_ports(plan))
            except OSError as error:
                click.echo(f"warning: not serving etcd clients: {error}", err=True)
        if clean_first:
            for removed in (*clean_postgres(plan), *clean(plan)):
                if not as_json:
                    _announce(f"removed {removed}")
        check_secured(plan)
        check_members(plan)
        create_credentials(plan)
        if cause := check_postgres(plan):
            click.echo(f"warning: the nodes cannot write their tables yet: {cause}", err=True)
        if not detach:
            sys.exit(supervise(plan, announce=_announce, ready=partial(_on_ready, plan), deadline_s=deadline_s))
        _up_detached(plan, deadline_s, as_json)


def _initialize(plan: ClusterPlan) -> None:
    if plan.shard_configs:
        from fastkv.cli.local_cluster.shards import initialize_shards  # an ordinary start needs no client

        initialize_shards(plan)


def _on_ready(plan: ClusterPlan, leader: str) -> None:
    _initialize(plan)
    _print_addresses(plan, leader)


def _up_detached(plan: ClusterPlan, deadline_s: float, as_json: bool) -> None:
    try:
        detached.start(plan)
        leader = detached.wait_for_leader(plan, deadline_s=deadline_s)
        if leader is not None:
            _initialize(plan)
    except BaseException:
        detached.stop(plan.data_dir)
        raise
    if leader is None:
        detached.stop(plan.data_dir)
        logs = detached.log_path(plan.data_dir, "node-*")
        message = f"no leader within {deadline_s:g} s, so the nodes were stopped; see {logs}"
        fail(message, "NO_LEADER", Exit.UNREACHABLE, as_json=as_json)
    if as_json:
        nodes = {name: node.cluster.nodes[name] for name, node in plan.nodes.items()}
        addresses = {name: {"raft": str(node.raft), "http": str(node.http)} for name, node in nodes.items()}
        for name, node in nodes.items():
            if etcd_port := plan.nodes[name].server.etcd_port:
                addresses[name]["etcd"] = str(node.http._replace(port=etcd_port))
            if cluster_port := plan.nodes[name].server.redis_cluster_port:
                addresses[name]["redis_cluster"] = str(node.raft._replace(port=cluster_port))
        access = {"environment": plan.secure.environment(_endpoints(plan))} if plan.secure else {}
        print_json({"leader": leader, "nodes": addresses, "data_dir": str(plan.data_dir), **access})
        return
    _print_addresses(plan, leader)
    _announce(f"running in the background, with logs in {plan.data_dir}; to stop it:")
    _announce(f"  fastkv cluster stop --data-dir {plan.data_dir}")


@cluster.command()
@data_dir_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def stop(data_dir: Path | None, as_json: bool) -> None:
    """Stop a cluster started by `cluster up --detach`.

    Also stops any of its nodes that were restarted manually. If the cluster was started without --detach, lists its
    processes and leaves them running. Does nothing if no cluster is running.

    \b
    Example:
      fastkv cluster stop --data-dir ./data/cluster
    """
    require_server()
    with exit_on_error(as_json=as_json):
        directory = _data_dir(data_dir)
        try:
            outcome = detached.stop(directory)
        except PermissionError as error:
            message = f"the nodes belong to another user ({error.strerror}): stop them as that user"
            fail(message, "FAILED", Exit.FAILED, as_json=as_json)
    others = {} if outcome else running_nodes(directory)
    if others:
        named = ", ".join(f"{name} (process {process.pid})" for name, process in others.items())
        message = f"not started with --detach, so left running: {named}; stop them with Ctrl-C or `kill`"
        fail(message, "FAILED", Exit.FAILED, as_json=as_json)
    if as_json:
        print_json({"data_dir": str(directory), "nodes": outcome})
    elif not outcome:
        _announce(f"nothing to stop: no cluster was started with --detach in {directory}")
    else:
        for name, state in outcome.items():
            _announce(f"{name}: {state}")
    if "still running" in outcome.values():
        sys.exit(Exit.FAILED)


@cluster.command()
@endpoints_option
@click.option(
    "--data-dir",
    type=NonEmptyPath(file_okay=False),
    help="Query the cluster started with --detach in this directory, instead of --endpoints.",
)
@timeout_option
@json_option
@shard_scope(Scope.ONE)
def status(endpoints: str, data_dir: Path | None, timeout_s: float, as_json: bool) -> None:
    """Show the state and the problems of every member, including those not in --endpoints.

    Exit status: 0 the cluster has a leader, 4 no leader.

    \b
    Example:
      fastkv cluster status
      fastkv cluster status --endpoints localhost:9101,localhost:9102,localhost:9103 --json
    """
    with exit_on_error(as_json=as_json):
        if data_dir is not None:
            started = detached.read_record(data_dir)
            if not started:
                message = (
                    f"no cluster was started with --detach in {data_dir}; to start one: "
                    f"`fastkv cluster up --detach --data-dir {data_dir}`"
                )
                fail(message, "FAILED", Exit.FAILED, as_json=as_json)
            endpoints = ",".join(str(node.raft) for node in started.values())
    collect = partial(_cluster_view, timeout_s=timeout_s)
    sys.exit(report_nodes(endpoints, timeout_s, collect, _show, _exit_status, as_json=as_json))


def _exit_status(view: dict[str, Any]) -> Exit:
    return Exit.DONE if view["leader"] else Exit.UNREACHABLE


def _cluster_view(endpoints: str, timeout_s: float) -> dict[str, Any]:
    """Return each member's own status and the leader that the members report."""
    # Imported here because `up` and `stop` do not need the client.
    from fastkv.cli.node_status import leader_among, member_statuses, own_state, unreachable_ids

    results = member_statuses(endpoints, timeout_s)
    ids = unreachable_ids(results)
    nodes: dict[str, dict[str, Any]] = {}
    for endpoint, result in results.items():
        if isinstance(result, FastKVError):
            unreachable = {"id": ids.get(endpoint), "address": endpoint, "state": "Unreachable", "term": None}
            nodes[endpoint] = {**unreachable, "error": str(result)}
        else:
            state, term = own_state(result)
            own = {"id": result["local_node_id"], "address": endpoint, "state": state, "term": term}
            problems = result.get("health", {}).get("problems", [])
            nodes[endpoint] = {**own, **_versions(result), "problems": problems}
    return {"leader": leader_among(results.values()), "nodes": list(nodes.values())}


def _versions(result: dict[str, Any]) -> dict[str, Any]:
    """Return a node's release, its protocol version and the cluster's protocol version."""
    known = result["nodes"].get(result["local_node_id"], {})
    return {
        "release": known.get("release"),
        "protocol_version": known.get("protocol_version"),
        "cluster_protocol_version": result["protocol_version"],
    }


def _show(view: dict[str, Any]) -> None:
    rows = []
    for node in view["nodes"]:
        style = {"Leader": "green", "Unreachable": "red"}.get(node["state"])
        cells = [node["id"] or "-", node["address"], node["state"], *(str(node.get(name) or "") for name in (
            "term", "release", "protocol_version",
        ))]  # fmt: skip
        rows.append((cells, style))
    print_table(("node", "address", "state", "term", "release", "protocol"), rows)
    for node in view["nodes"]:
        if "error" in node:
            click.echo(f"{node['address']}: {node['error']}", err=True)
        for problem in node.get("problems", ()):
            click.echo(f"{node['id']}: {problem}")
    click.echo(f"leader: {view['leader'] or 'none'}")
    versions = {version for node in view["nodes"] if (version := node.get("cluster_protocol_version"))}
    if versions:
        click.echo(f"cluster protocol version: {max(versions)}")


def _data_dir(given: Path | None) -> Path:
    return (data_dir_override(given, os.environ) or Path(DEFAULT_DATA_DIR)).absolute()


def _announce(line: str) -> None:
    click.echo(f"{click.style('cluster', bold=True)} | {line}")
    sys.stdout.flush()


def _endpoints(plan: ClusterPlan) -> str:
    return ",".join(str(node.cluster.nodes[name].raft) for name, node in plan.nodes.items())


def _ports_from(base: int | None) -> range:
    return range(base, base + MAX_NODES * MAX_SHARDS) if base else range(0)


def _print_addresses(plan: ClusterPlan, leader: str) -> None:
    """Print the addresses of a new cluster, and commands to try."""
    first = next(iter(plan.nodes.values()))
    addresses = {name: node.cluster.nodes[name] for name, node in plan.nodes.items()}
    names, curl = ", ".join(each.name for each in plan.clusters), "curl -L" if plan.shard_configs else "curl"
    state = "see `fastkv shard status`" if plan.shard_configs else f"{leader} is the leader"
    _announce(f"{len(addresses)} nodes of {names} are up; {state}. Data in {plan.data_dir}")
    scheme = "https" if plan.secure else "http"
    for name, address in addresses.items():
        etcd_port = plan.nodes[name].server.etcd_port
        etcd = f"   etcd {scheme}://{address.http._replace(port=etcd_port)}" if etcd_port else ""
        cluster_port = plan.nodes[name].server.redis_cluster_port
        redis = f"   Redis Cluster {address.raft._replace(port=cluster_port)}" if cluster_port else ""
        site = f"   site {address.site}" if address.site else ""
        _announce(f"  {name}{site}   {scheme}://{address.http}   binary protocol {address.raft}{etcd}{redis}")
    one, other = addresses[first.node_id].http, list(addresses.values())[-1].http
    if plan.secure is not None:
        _announce("to connect as the administrator:")
        for name, value in plan.secure.environment(_endpoints(plan)).items():
            _announce(f"  export {name}={shlex.quote(value)}")
        _announce("  fastkv put greeting hello")
        login = '--cacert "$FASTKV_CA" -u "$FASTKV_USER:$(cat "$FASTKV_PASSWORD_FILE")"'
        _announce(f"  {curl.replace('-L', '--location-trusted')} {login} https://{other}/kv/greeting")
        _announce("in Python, with the same variables: fastkv.connect(from_env=True)")
        return
    _announce("try:")
    _announce(f"  curl http://{one}/cluster/status")
    _announce(f"  {curl} -X PUT http://{one}/kv/greeting -d 'hello world'")
    _announce(f"  {curl} http://{other}/kv/greeting")
