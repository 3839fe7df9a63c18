"""Keep the cluster's members in step with the StatefulSet. Pod NAME-0 is node-1, and so on.

members.py join ORDINAL    add that pod's node, unless it is a member
members.py shrink          remove the nodes after the first three
members.py wait COUNT      wait until the cluster has COUNT voters
"""

from __future__ import annotations

import os
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fastkv

DATA = Path("/var/lib/fastkv")
JOINING_ORDINALS = (4, 3)


def host(ordinal: int) -> str:
    """Return a pod's DNS name."""
    name = os.environ["RELEASE_NAME"]
    return f"{name}-{ordinal}.{name}-peers"


def admin(**request: object) -> Any:
    """Send an administrative request to the cluster, and return the response."""
    with fastkv.connect(from_env=True, timeout=10) as kv:
        return kv.admin(request)


def roles() -> dict[str, str]:
    """Return each member's role as the leader knows it, or nothing if there is no leader."""
    try:
        members = admin(do="members")["members"]
    except fastkv.FastKVError as error:
        print(f"cannot list the members: {error}")
        return {}
    # Only the leader knows the members' progress. Another node's list may be out of date.
    return {member["id"]: member["role"] for member in members if member["match"] is not None}


def join(ordinal: int) -> bool:
    """Add a pod's node if necessary, and return whether it may start."""
    node_id = f"node-{ordinal + 1}"
    directory, members = DATA / node_id, roles()
    if not members:
        return directory.exists()       # the others may need this node to elect a leader
    if node_id not in members:
        if directory.exists():
            # A removed member's data cannot be reused, but it is the last copy if the other volumes were lost.
            kept = DATA / "removed" / time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
            kept.mkdir(parents=True)
            directory.rename(kept / node_id)
            print(f"{node_id} is not a member: moved its old data to {kept}")
        admin(do="add", id=node_id, raft=f"{host(ordinal)}:9001", http=f"{host(ordinal)}:8081", vote=True)
        print(f"added {node_id}")
    return True


def pod_exists(ordinal: int) -> bool:
    """Return whether a pod has a DNS name, or may have one."""
    try:
        socket.getaddrinfo(host(ordinal), None)
    except socket.gaierror as error:
        return error.errno != socket.EAI_NONAME
    return True


def shrink() -> bool:
    """Remove the fourth and fifth node, and return whether their pods may stop."""
    members = roles()
    if not members:
        return not any(map(pod_exists, JOINING_ORDINALS))       # do not block an upgrade that repairs three nodes
    for ordinal in JOINING_ORDINALS:
        if (node_id := f"node-{ordinal + 1}") in members:
            admin(do="remove", id=node_id)
            print(f"removed {node_id}")
    return True


def wait(count: int) -> bool:
    """Return whether the cluster has `count` voters."""
    voters = list(roles().values()).count("voter")
    print(f"{voters} of {count} voters")
    return voters == count


def main(command: str, *arguments: str) -> None:
    """Repeat a command until it is complete. Each attempt starts from the current members."""
    commands: dict[str, Callable[..., bool]] = {"join": join, "shrink": shrink, "wait": wait}
    while True:
        try:
            if commands[command](*map(int, arguments)):
                return
        except fastkv.FastKVError as error:
            print(f"{command} failed, retrying: {error}")
        time.sleep(2)


if __name__ == "__main__":
    main(*sys.argv[1:])
