"""`fastkv member` and `fastkv leader`: membership changes and leadership transfer."""

from typing import Any

import click

from fastkv.cli.member_address import Checked, check_address
from fastkv.cli.member_replacement import replace_member
from fastkv.cli.node_identity import require_related
from fastkv.cli.options import cluster_options
from fastkv.cli.output import exit_on_error, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard_choice import connect_to_shard, select_shard
from fastkv.client import Client
from fastkv.client.addresses import Address
from fastkv.errors import ChangeRefused
from fastkv.wire.members import MemberStatus


@click.group()
def member() -> None:
    """List and change the members of the cluster.

    \b
    Example:
      fastkv member list
      fastkv member add node-4 localhost:9004 localhost:8084
      fastkv member remove node-2
    """


@member.command(name="list")
@cluster_options
@shard_scope(Scope.ONE)
def list_members(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List members with their roles, addresses and replication progress.

    \b
    Example:
      fastkv member list --json
    """
    _execute({"do": "members"}, endpoints, timeout_s, as_json)


@member.command()
@click.argument("node_id")
@click.argument("raft")
@click.argument("http", default="")
@click.option("--learner", is_flag=True, help="Keep the node as a non-voting learner.")
@click.option("--replaces", default="", metavar="NODE_ID", help="A dead member whose place the new node takes.")
@click.option("--site", default="", metavar="NAME", help="The node's site, which may be a new one.")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def add(
    node_id: str, raft: str, http: str, learner: bool, replaces: str, site: str, endpoints: str, timeout_s: float,
    as_json: bool,
) -> None:  # fmt: skip
    """Add NODE_ID to the cluster.

    RAFT is its binary protocol address and HTTP is its HTTP address, both as host:port. Start the node with `fastkv
    serve --join`. It joins as a learner and becomes a voter once it has caught up, if its site is the active one. The
    command fails if something else answers at RAFT, and warns if nothing does.

    Without --site, the node joins the site in its configuration, that of the member that it replaces, or the only one.

    \b
    Example:
      fastkv member add node-4 localhost:9004 localhost:8084
      fastkv member add node-5 db5:9001 db5:8081 --replaces node-2
      fastkv member add west-1 west-1:9001 west-1:8081 --site west
    """
    request = {"do": "add", "id": node_id, "raft": raft, "http": http, "vote": not learner, "replaces": replaces}
    _execute(request | ({"site": site} if site else {}), endpoints, timeout_s, as_json)


@member.command()
@click.argument("node_id")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def promote(node_id: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Promote the learner NODE_ID to voter. Fails until the learner has caught up with the log.

    A learner in a passive site votes once that site is active.

    \b
    Example:
      fastkv member promote node-4
    """
    _execute({"do": "promote", "id": node_id}, endpoints, timeout_s, as_json)


@member.command()
@click.argument("node_id")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def remove(node_id: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove NODE_ID from the cluster. Its process exits, and its data directory cannot be reused.

    \b
    Example:
      fastkv member remove node-2
    """
    _execute({"do": "remove", "id": node_id}, endpoints, timeout_s, as_json)


@member.command()
@click.argument("node_id")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def replace(node_id: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Remove NODE_ID, whose data is lost, and add it again with the same addresses, site and role.

    Start the node with an empty data directory, before or after this command. It copies the data from the other
    members. The command fails if the node answers and has data.

    \b
    Example:
      fastkv member replace node-2
    """
    with exit_on_error(as_json=as_json), connect_to_shard(endpoints, timeout_s) as kv:
        require_related(select_shard(endpoints, timeout_s).endpoints, timeout_s)
        members = replace_member(kv, node_id, timeout_s)
    if as_json:
        print_json({"members": members})
    else:
        _show(members)


@member.command()
@click.argument("node_id")
@click.argument("raft")
@click.argument("http", default="")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def update(node_id: str, raft: str, http: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Change the addresses of NODE_ID to RAFT and optionally HTTP, both as host:port.

    The command fails if something else answers at RAFT, and warns if nothing does.

    \b
    Example:
      fastkv member update node-2 10.0.0.7:9001 10.0.0.7:8081
    """
    _execute({"do": "update", "id": node_id, "raft": raft, "http": http}, endpoints, timeout_s, as_json)


@click.group()
def leader() -> None:
    """Transfer leadership. `fastkv cluster status` shows the current leader.

    \b
    Example:
      fastkv leader transfer node-2
    """


@leader.command()
@click.argument("node_id", default="")
@click.option("--from", "leaving", default="", metavar="NODE_ID", help="Do nothing unless this node is the leader.")
@cluster_options
@shard_scope(Scope.ONE, changes=True)
def transfer(node_id: str, leaving: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Transfer leadership to NODE_ID, or by default to the most suitable follower.

    \b
    Example:
      fastkv leader transfer node-2
      fastkv leader transfer --from node-1      # before node-1 is stopped
    """
    _execute({"do": "transfer", "to": node_id}, endpoints, timeout_s, as_json, leaving=leaving)


def _execute(request: dict[str, Any], endpoints: str, timeout_s: float, as_json: bool, *, leaving: str = "") -> None:
    """Execute an admin request and print the members. With `leaving`, execute it only if that node is the leader."""
    with exit_on_error(as_json=as_json), connect_to_shard(endpoints, timeout_s) as kv:
        warning, site = Checked() if request["do"] == "members" else _check_addresses(request, endpoints, timeout_s)
        response = _members_unless_leader(kv, leaving) or kv.admin(request | ({"site": site} if site else {}))
    if as_json:
        print_json(response | ({"warnings": [warning]} if warning else {}))
        return
    if warning:
        click.echo(f"warning: {warning}", err=True)
    _show(response["members"])


def _check_addresses(request: dict[str, Any], endpoints: str, timeout_s: float) -> Checked:
    """Check that the endpoints are one cluster, and that a new address leads to its node."""
    answered = require_related(select_shard(endpoints, timeout_s).endpoints, timeout_s)
    cluster = next((each for each in answered if each.members), None)
    if not request.get("raft") or cluster is None:
        return Checked()
    is_new = request["do"] == "add"
    try:
        address = Address.parse(request["raft"])
    except ValueError:
        return Checked()        # the cluster refuses it, as it does the next case
    if is_new == (request["id"] in cluster.members):
        return Checked()
    checked = check_address(cluster, request["id"], address, timeout_s, site=request.get("site", ""))
    if checked.warning and is_new:
        return Checked(f"{checked.warning}. It stays a learner without data until it runs there with --join")
    return checked


def _members_unless_leader(kv: Client, node_id: str) -> dict[str, Any] | None:
    """Return the members if a node is named and does not lead. Raises ChangeRefused if it is not a member."""
    if not node_id:
        return None
    response = kv.admin({"do": "members"})
    leads = {one["id"]: one["is_leader"] for one in response["members"]}
    if node_id not in leads:
        raise ChangeRefused(f"member {node_id!r} not found; the members are {', '.join(leads)}")
    return None if leads[node_id] else response


def _show(members: list[MemberStatus]) -> None:
    rows = []
    for one in members:
        role = "leader" if one["is_leader"] else one["role"]
        match = "" if one["match"] is None else str(one["match"])
        site = [one["site"]] if "site" in one else []
        rows.append(((one["id"], *site, role, one["raft"], one["http"], match), "green" if one["is_leader"] else None))
    site_heading = ["site"] if any("site" in one for one in members) else []
    print_table(("member", *site_heading, "role", "binary protocol", "HTTP", "entries"), rows)
