"""Checks the address that `member add` or `member update` is about to record. The cluster accepts any."""

from typing import NamedTuple

from fastkv.cli.node_identity import Identity, identify
from fastkv.client.addresses import Address
from fastkv.errors import ChangeRefused, ProtocolError, Unavailable, WrongCluster


class Checked(NamedTuple):
    """What was found at an address."""

    warning: str = ""
    """Empty unless the node was not found there."""
    site: str = ""
    """The site in the node's configuration, if it names one."""


def check_address(cluster: Identity, node_id: str, address: Address, timeout_s: float, *, site: str = "") -> Checked:
    """Look for a node at an address.

    Raises ChangeRefused if something else answers there.

    Args:
        cluster: Any member.
        node_id: The node that the operator expects.
        address: Its binary protocol address.
        timeout_s: The command's --timeout.
        site: The site that a new member is added to, if the operator has named it.
    """
    (found,) = identify([address], timeout_s, cluster=cluster.cluster)
    if isinstance(found, Identity):
        if not (mistake := _describe_mismatch(cluster, node_id, site, found)):
            return Checked(site=found.status.get("configured_site", ""))
    elif isinstance(found, WrongCluster):
        mistake = f"{address} is a node of another cluster ({found})"
    elif isinstance(found, ProtocolError):
        mistake = f"{address} is not the binary protocol port of a node ({found})"
    elif isinstance(found, Unavailable):        # a new node gets the users only once it is added
        return Checked()
    else:
        return Checked(f"{node_id} was not found at {address} ({found})")
    if not _reaches_members(cluster, timeout_s):
        return Checked(f"from this machine, {mistake}")
    raise ChangeRefused(f"{mistake}; nothing was changed")


def _describe_mismatch(cluster: Identity, node_id: str, site: str, found: Identity) -> str:
    """Return why a node with the cluster's name is not the expected one, or "" if it is."""
    if found.node_id != node_id:
        return f"{found.address} is {found.node_id}, not {node_id}"
    if site and (configured := found.status.get("configured_site", site)) != site:
        return f"{node_id} at {found.address} is configured for site {configured!r}: pass --site {configured}"
    is_ahead = node_id not in cluster.members and found.commit_index > cluster.commit_index     # as after a restore
    if is_ahead or (found.commit_index and not cluster.knows(found)):
        return (
            f"{node_id} at {found.address} has the data of a separate cluster with the same name. To keep its "
            f"keys, run `fastkv export '' {node_id}.rdb --endpoints {found.address}`. Then stop it, move its data "
            "directory away, and start it with --join"
        )
    return ""


def _reaches_members(cluster: Identity, timeout_s: float) -> bool:
    """Return whether addresses mean the same here as on the members. Outside a container network, they do not."""
    found = identify([*map(Address.parse, cluster.members.values())], timeout_s, cluster=cluster.cluster)
    return any(isinstance(each, Identity) and cluster.knows(each) for each in found)
