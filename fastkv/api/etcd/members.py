"""Changes of members and of the leader through etcd's API. A peer URL is the address of a node's binary protocol."""

import re
from ipaddress import ip_address
from typing import Any
from urllib.parse import urlsplit

from fastkv._core.grpc.call import Code, Handler
from fastkv.api.etcd import admin, errors
from fastkv.api.etcd.cluster import list_members
from fastkv.api.etcd.context import Context, numeric_id
from fastkv.api.etcd.errors import Error
from fastkv.api.etcd.retries import CallError, Requests, Tasks, checked
from fastkv.api.etcd.schema import pb
from fastkv.config import HostPort
from fastkv.node import Membership

NOT_FOUND = Error(Code.NOT_FOUND, "etcdserver: member not found")
BAD_URLS = Error(Code.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
URL_EXISTS = Error(Code.FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
NOT_LEARNER = Error(Code.FAILED_PRECONDITION, "etcdserver: can only promote a learner member")
NOT_IN_SYNC = Error(Code.FAILED_PRECONDITION, f"{NOT_LEARNER.text} which is in sync with leader")
BAD_TRANSFEREE = Error(Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee")


def handlers(context: Context) -> dict[str, Handler]:
    """Return the handlers by method."""
    return Tasks(context).handlers({
        "Cluster/MemberAdd": _add,
        "Cluster/MemberRemove": _remove,
        "Cluster/MemberUpdate": _update,
        "Cluster/MemberPromote": _promote,
        "Maintenance/MoveLeader": _move_leader,
    })  # fmt: skip


async def _membership(requests: Requests) -> Membership:
    """Return the current membership, if the caller may change it."""
    checked(await requests.repeat(requests.kv.confirm))
    if not requests.caller.has_permission("members"):
        raise CallError(errors.PERMISSION_DENIED)
    return requests.context.service.status().membership


def _name_of(requests: Requests, membership: Membership, member_id: int, missing: Error = NOT_FOUND) -> str:
    cluster = requests.context.service.config.cluster.name
    for member in membership.members:
        if numeric_id(cluster, member.node_id) == member_id:
            return member.node_id
    raise CallError(missing)


def parse_peer_url(urls: list[str], membership: Membership, own_id: str = "") -> tuple[str, str]:
    """Return the node ID and the address that a member's peer URLs name. Raise CallError if they are invalid.

    etcd's request has no name, so it is the URL's user, or else the first label of its host, or else `HOST-PORT`.
    """
    if len(urls) > 1:
        raise admin.refused("a member has one peer URL; use a host name that resolves to all of its addresses")
    try:
        url = urlsplit(urls[0] if urls else "")
        host, port = url.hostname, url.port
    except ValueError:
        raise CallError(BAD_URLS) from None
    if url.scheme not in ("http", "https") or not host or not port or url.path or url.password:
        raise CallError(BAD_URLS)
    address = str(HostPort(host, port))
    if any(member.raft == address and member.node_id != own_id for member in membership.members):
        raise CallError(URL_EXISTS)
    label = host.partition(".")[0]
    is_distinct = label != "localhost" and not _is_address(host) and membership.get(label) is None
    return url.username or (label if is_distinct else re.sub("[^a-z0-9.]+", "-", f"{host}-{port}").strip("-")), address


def _is_address(host: str) -> bool:
    try:
        return bool(ip_address(host).version)
    except ValueError:
        return False


async def _change(requests: Requests, request: dict[str, Any]) -> list[Any]:
    """Execute a change, and return the members after it."""
    status, reply = await admin.submit(requests, request)
    if request["do"] == "promote" and "is lagging" in reply.get("error", ""):
        raise CallError(NOT_IN_SYNC)        # tools retry after this error
    admin.check(status, reply)
    return list_members(requests.context, reply["members"])


def _respond(requests: Requests, members: list[Any]) -> None:
    requests.call.respond(pb.MemberListResponse(header=requests.context.header(0), members=members).SerializeToString())


async def _add(requests: Requests, message: Any) -> None:
    name, address = parse_peer_url(list(message.peerURLs), await _membership(requests))
    request = {"do": "add", "id": name, "raft": address, "vote": not message.isLearner}
    members = await _change(requests, request | {"site": requests.context.service.status().site})
    added = next(member for member in members if member.name == name)
    response = pb.MemberAddResponse(header=requests.context.header(0), member=added, members=members)
    requests.call.respond(response.SerializeToString())


async def _remove(requests: Requests, message: Any) -> None:
    name = _name_of(requests, await _membership(requests), message.ID)
    _respond(requests, await _change(requests, {"do": "remove", "id": name}))


async def _update(requests: Requests, message: Any) -> None:
    membership = await _membership(requests)
    name = _name_of(requests, membership, message.ID)
    _, address = parse_peer_url(list(message.peerURLs), membership, name)
    _respond(requests, await _change(requests, {"do": "update", "id": name, "raft": address}))


async def _promote(requests: Requests, message: Any) -> None:
    membership = await _membership(requests)
    if (name := _name_of(requests, membership, message.ID)) not in membership.learners:
        raise CallError(NOT_LEARNER)
    _respond(requests, await _change(requests, {"do": "promote", "id": name}))


async def _move_leader(requests: Requests, message: Any) -> None:
    membership = await _membership(requests)
    if (name := _name_of(requests, membership, message.targetID, BAD_TRANSFEREE)) not in membership.voters:
        raise CallError(BAD_TRANSFEREE)
    if name != requests.context.service.status().leader:
        status, reply = await admin.submit(requests, {"do": "transfer", "to": name})
        admin.check(status, reply)
        if reply["leader"] != name:
            raise admin.refused(f"{reply['leader']} has become the leader instead of {name}")
    requests.call.respond(b"")
