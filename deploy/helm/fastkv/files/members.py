"""Keep the cluster's members in step with the StatefulSet. Pod NAME-0 is node-1, and so on.

A release with the variable SITE is a further site. Its nodes are SITE-1 and so on, and those count as its voters.

members.py join ORDINAL       add that pod's node, unless it is a member
members.py stop ORDINAL       wait until that pod's node can stop without risking the majority
members.py shrink [COUNT]     remove the nodes after the first COUNT, or three
members.py upgrade COUNT      fail unless the first COUNT nodes can restart one by one; then shrink
members.py rollback COUNT     the same, but the node that restarts first may be down
members.py wait COUNT         wait until the cluster has COUNT ready voters
"""

import http.client
import json
import os
import socket
import ssl
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import fastkv

DATA = Path("/var/lib/fastkv")
MIN_VOTERS, MAX_VOTERS = 3, 5
TIMEOUT_S = 10
SETTLE_S = 10
"""How long a problem must last to count. An election is shorter."""
POLL_S = 2


def node_at(ordinal: int) -> str:
    """Return the ID of a pod's node."""
    return f"{os.environ.get('SITE', 'node')}-{ordinal + 1}"


def own_site() -> str:
    """Return the site of this release's nodes."""
    return os.environ.get("SITE", "default")


def host(ordinal: int) -> str:
    """Return a pod's DNS name."""
    name = os.environ["RELEASE_NAME"]
    return f"{name}-{ordinal}.{name}-peers"


def peer_host(ordinal: int) -> str:
    """Return the host at which the other nodes reach a pod."""
    return os.environ.get("PEER_HOST", "").replace("{pod}", f"{os.environ['RELEASE_NAME']}-{ordinal}") or host(ordinal)


def admin(endpoints: str | None = None, **request: object) -> Any:
    """Send an administrative request to the cluster, and return the response."""
    # The reserve reaches a node that is at its connection limit.
    with fastkv.connect(endpoints, from_env=True, timeout=TIMEOUT_S, use_reserve=True) as kv:
        return kv.admin(request)


def list_members() -> dict[str, Any]:
    """Return the members by ID as the leader knows them, or nothing if there is no leader."""
    try:
        members = admin(do="members")["members"]
        if leaders := [member["raft"] for member in members if member["is_leader"] and member["match"] is None]:
            members = admin(*leaders, do="members")["members"]      # the client does not leave its site
    except fastkv.FastKVError as error:
        print(f"cannot list the members: {error}")
        return {}
    # Only the leader knows the members' progress. Another node's list may be out of date.
    return {member["id"]: member for member in members if member["match"] is not None}


def fetch_health(address: str) -> Any:
    """Return the health report of the node at an HTTP address."""
    tls = ssl.create_default_context(cafile=os.environ["FASTKV_CA"])
    with closing(http.client.HTTPSConnection(address, timeout=TIMEOUT_S / 2, context=tls)) as connection:
        connection.request("GET", "/health")
        return json.load(connection.getresponse())


def probe(member: Any, stopping: str) -> str:
    """Return why a voter is not ready, or "" if it is ready. The links of the node `stopping` do not matter."""
    try:
        health = fetch_health(member["http"])
        if health.get("status") != "ok":
            return f"fails the health checks: {', '.join(health.get('failed', ['no report']))}"
    except (OSError, ValueError, http.client.HTTPException) as error:
        return f"is unreachable at {member['http']}: {error}"
    peers = [peer for peer in health.get("one_way_links", ()) if stopping not in (member["id"], peer)]
    return f"cannot send to {', '.join(peers)}" if peers else ""


def list_voters() -> list[Any]:
    """Return this release's members that vote, or would vote in an active site."""
    members = list_members().values()
    own = [member for member in members if member.get("site", "default") == own_site()]
    return [member for member in own if member["role"] == "voter"] or own


def probe_voters(stopping: str = "") -> dict[str, str]:
    """Return the result of `probe` for each voter, or nothing if there is no leader."""
    voters = list_voters()
    return {voter["id"]: probe(voter, stopping) for voter in voters}


def find_problems(voters: dict[str, str], count: int = MIN_VOTERS) -> list[str]:
    """Describe the voters that are not ready, and the shortfall if there are fewer than `count`."""
    if not voters:
        return ["no leader is reachable"]
    missing = [f"only {len(voters)} of {count} nodes are voters"] if len(voters) < count else []
    return missing + [f"{node_id} {problem}" for node_id, problem in voters.items() if problem]


def join(ordinal: int) -> bool:
    """Add a pod's node if necessary, and return whether it may start."""
    node_id = node_at(ordinal)
    directory, members = DATA / node_id, list_members()
    if not members:
        return directory.exists()       # the others may need this node to elect a leader
    if node_id not in members:
        if directory.exists():
            # A removed member's data cannot be reused, but it is the last copy if the other volumes were lost.
            kept = DATA / "removed" / time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
            kept.mkdir(parents=True)
            directory.rename(kept / node_id)
            print(f"{node_id} is not a member: moved its old data to {kept}")
        name = peer_host(ordinal)
        admin(do="add", id=node_id, raft=f"{name}:9001", http=f"{name}:8081", vote=True, site=own_site())
        print(f"added {node_id}")
    return True


def pod_exists(ordinal: int) -> bool:
    """Return whether a pod has a DNS name, or may have one."""
    try:
        socket.getaddrinfo(host(ordinal), None)
    except socket.gaierror as error:
        return error.errno != socket.EAI_NONAME
    return True


def stop(ordinal: int) -> bool:
    """Return whether a pod's node may stop: all voters are ready, or the node serves no majority anyway."""
    deadline = time.monotonic() + SETTLE_S
    while time.monotonic() < deadline:
        voters = probe_voters(stopping=node_at(ordinal))
        # An uninstall deletes the DNS names, so the node cannot reach itself, and stops.
        if voters.get(node_at(ordinal)) == "":
            if problems := find_problems(voters):
                print(f"not stopping yet: {'; '.join(problems)}")
            return not problems
        time.sleep(POLL_S)
    return True


def shrink(count: int = MIN_VOTERS) -> bool:
    """Remove the nodes after the first `count`, and return whether their pods may stop."""
    members, leaving = list_members(), range(count, MAX_VOTERS)
    if not members:
        return not any(map(pod_exists, leaving))        # do not block a repair that removes no pod
    for node_id in map(node_at, reversed(leaving)):
        if node_id in members:
            admin(do="remove", id=node_id)
            print(f"removed {node_id}")
    return True


def require_ready(exempt: range, remedy: str) -> None:
    """Exit with status 1 unless the voters, except those of the pods in `exempt`, are ready within SETTLE_S."""
    deadline, ignored = time.monotonic() + SETTLE_S, set(map(node_at, exempt))
    while problems := find_problems({node: "" if node in ignored else why for node, why in probe_voters().items()}):
        if time.monotonic() > deadline:
            sys.exit(f"refused, because restarting a pod could lose the majority: {'; '.join(problems)}. {remedy}")
        time.sleep(POLL_S)


def upgrade(count: int) -> bool:
    """Prepare a rollout to `count` pods, and return whether it may start."""
    require_ready(range(count, MAX_VOTERS), "If this upgrade is the repair, add --set repair=true.")
    return shrink(count)


def rollback(count: int) -> bool:
    """Prepare a rollback to `count` pods, and return whether it may start.

    A failed upgrade leaves the last pod down. Kubernetes replaces that pod first, and waits until it is ready.
    """
    remedy = "If this rollback is the repair, upgrade to the old values with --set repair=true instead."
    require_ready(range(count - 1, MAX_VOTERS), remedy)
    return shrink(count)


def wait(count: int) -> bool:
    """Return whether the cluster has `count` voters, and all are ready."""
    if problems := find_problems(probe_voters(), count):
        print(f"waiting: {'; '.join(problems)}")
    return not problems


def main(command: str, *arguments: str) -> None:
    """Repeat a command until it is complete. Each attempt starts from the current members."""
    commands: dict[str, Callable[..., bool]] = {
        "join": join, "stop": stop, "shrink": shrink, "upgrade": upgrade, "rollback": rollback, "wait": wait,
    }  # fmt: skip
    while True:
        try:
            if commands[command](*map(int, arguments)):
                return
        except fastkv.FastKVError as error:
            print(f"{command} failed, retrying: {error}")
        time.sleep(POLL_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
