"""etcd's member list. Each node sends its etcd URL to the others in its status reports."""

from collections.abc import Iterable, Mapping
from typing import Any

from fastkv._core.grpc.call import Call, Handler
from fastkv.api.etcd.context import Context, PythonHandler, numeric_id
from fastkv.api.etcd.schema import pb
from fastkv.config import HostPort, NodeConfig
from fastkv.config.settings import AUTO
from fastkv.node import NodeStatus
from fastkv.node.cluster.members import describe_member


def client_url(context: Context, node: NodeStatus) -> str:
    """Return the URL at which clients reach this node's etcd port.

    The address that the node listens on may be a wildcard, so the default host is that of its HTTP address.
    """
    config = context.service.config
    if config.server.etcd_advertise_url != AUTO:
        return config.server.etcd_advertise_url
    if config.server.advertise_host != AUTO:
        return f"{_scheme(config)}://{HostPort(config.server.advertise_host, config.server.etcd_port)}"
    member = next((each for each in node.membership.members if each.node_id == config.node_id), None)
    address = member and (member.http or member.raft)
    return f"{_scheme(config)}://{address.rpartition(':')[0]}:{config.server.etcd_port}" if address else ""


def _scheme(config: NodeConfig) -> str:
    return "https" if config.tls.enabled else "http"


def list_members(context: Context, members: Iterable[Mapping[str, Any]]) -> list[Any]:
    """Convert members from fastkv's description to etcd's.

    Clients skip the members that are learners or have no client URL. So those in other sites get no URL, and those
    that would vote in this site do not count as learners: they serve all requests.
    """
    config, node = context.service.config, context.service.status()
    converted, voters = [], node.membership.voters_in(node.site) if node.site != node.membership.active_site else ()
    for member in members:
        name = member["id"]
        url = client_url(context, node) if name == config.node_id else node.reports.get(name, {}).get("etcd_url")
        if member.get("site", node.site) != node.site:
            url = None
        converted.append(pb.Member(
            ID=numeric_id(config.cluster.name, name),
            name=name,
            peerURLs=[f"{_scheme(config)}://{member['raft']}"],
            clientURLs=[url] if url and isinstance(url, str) else [],
            isLearner=member["role"] == "learner" and name not in voters,
        ))  # fmt: skip
    return converted


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    service = context.service

    def respond(call: Call) -> None:
        membership = service.status().membership
        members = list_members(context, (describe_member(member, membership) for member in membership.members))
        call.respond(pb.MemberListResponse(header=context.header(0), members=members).SerializeToString())

    def member_list(call: Call, request: Any) -> None:
        if request.linearizable:
            service.kv.confirm(lambda failure: respond(call) if failure is None else call.fail(failure.status))
        else:
            service.catch_up.then(lambda: respond(call))

    # Public as in etcd 3.5: Patroni finds the members before it authenticates.
    return {"Cluster/MemberList": PythonHandler("Cluster/MemberList", member_list, is_public=True)}
