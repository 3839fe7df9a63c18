"""The final check of a run: once faults stop, all replicas must be equal and contain every acknowledged write."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from fastkv.chaos.local.polling import WaitTimeoutError, until
from fastkv.chaos.run_cluster import POLL_INTERVAL_S, RunCluster
from fastkv.chaos.workloads.keys import DATABASES, name_of
from fastkv.chaos.workloads.workload import token_of
from fastkv.client import AsyncClient
from fastkv.errors import FastKVError

SCAN_TIMEOUT_S = 30.0
MAX_REPORTED = 5

Content = dict[str, tuple[str | None, int]]
"""A node's data: the value token and the revision of each key."""


@dataclass
class Convergence:
    """The result of comparing all nodes. They have converged if `divergence` is empty."""

    leader: str = ""
    settled_s: float = 0.0
    """Time until all nodes agreed on a leader."""
    divergence: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    """Acknowledged keys that are missing or have the wrong value."""
    acknowledged: int = 0
    """The number of acknowledged write-once keys."""
    keys: int = 0
    """The final number of keys on each node."""


async def check_convergence(cluster: RunCluster, acknowledged: Mapping[str, str]) -> Convergence:
    """Compare all nodes. `acknowledged` maps the write-once keys to their expected tokens."""
    found = Convergence(acknowledged=len(acknowledged))
    began = time.monotonic()
    try:
        found.leader = await cluster.wait_for_leader()
        found.settled_s = time.monotonic() - began
        what = f"a scan of all nodes during which no key changes; see {cluster.directory}"
        contents, found.divergence = await until(lambda: _compare_nodes(cluster), what=what)
    except WaitTimeoutError as error:
        found.divergence.append(str(error))
        return found
    for name, content in contents.items():
        found.keys = len(content)
        found.lost += [f"{text} on {name}" for text in lost(acknowledged, content)]
    return found


async def _compare_nodes(cluster: RunCluster) -> tuple[dict[str, Content], list[str]] | None:
    """Return each node's content and the differences between nodes.

    Returns None if a key changed during the scans, which happens because keys still expire after the workload stops.
    """
    before = await _equal_indexes(cluster)
    differing = compare_states(before)
    contents: dict[str, Content] = {}
    for name, address in cluster.network.addresses.items():
        try:
            contents[name] = await _content(address.raft, cluster.key_prefix)
        except FastKVError as error:
            differing.append(f"cannot scan {name}: {error}")
    after = await _equal_indexes(cluster)
    if not differing and any(after[name]["revision"] != state["revision"] for name, state in before.items()):
        return None
    return contents, differing + compare_contents(contents)


async def _equal_indexes(cluster: RunCluster) -> dict[str, dict[str, Any]]:
    """Wait until all nodes have the same applied index, and return `GET /health` of each."""

    async def equal() -> dict[str, dict[str, Any]] | None:
        responses = await asyncio.gather(*(asyncio.to_thread(node.health) for node in cluster))
        states = dict(zip(cluster.names, responses, strict=True))
        indexes = {state.get("applied_index") for state in states.values()}
        return states if len(indexes) == 1 and None not in indexes else None

    return dict(await until(equal, what=f"equal applied indexes; see {cluster.directory}", every_s=POLL_INTERVAL_S))


async def _content(endpoint: str, prefix: str) -> Content:
    """Return all keys, by their names, and values in one node's local store."""
    content: Content = {}
    async with AsyncClient(endpoint, timeout=SCAN_TIMEOUT_S, follow_leader=False) as client:
        for db in DATABASES:
            async for item in client.scan(prefix or None, consistency="stale", db=db):
                content[name_of(db, item.key.decode().removeprefix(prefix))] = token_of(item.text), item.revision
    return content


def compare_states(states: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Report differing state hashes and failed state checks. All nodes must be at the same applied index."""
    differing = []
    hashes = {name: state["state_hash"] for name, state in states.items()}
    if len(set(hashes.values())) > 1:
        at = next(iter(states.values()))["applied_index"]
        differing.append(f"state hashes differ at index {at}: " + ", ".join(f"{n} {h}" for n, h in hashes.items()))
    for name, state in states.items():
        if not state["checks"]["state"]:
            differing.append(f"{name} failed its state check: {'; '.join(state['problems'])}")
    return differing


def compare_contents(contents: Mapping[str, Content]) -> list[str]:
    """Report differences between the nodes' contents, naming the first few keys."""
    differing = []
    first = next(iter(contents), "")
    for other in list(contents)[1:]:
        keys = contents[first].keys() | contents[other].keys()
        odd = sorted(key for key in keys if contents[first].get(key) != contents[other].get(key))
        if odd:
            shown = ", ".join(repr(key) for key in odd[:MAX_REPORTED])
            differing.append(f"{first} and {other} differ in {len(odd)} keys: {shown}")
    return differing


def lost(acknowledged: Mapping[str, str], content: Content) -> list[str]:
    """Report acknowledged keys that a node lacks or has with a different value."""
    found = []
    for key, token in acknowledged.items():
        held = content.get(key)
        if held is None:
            found.append(f"{key!r} is missing")
        elif held[0] != token:
            found.append(f"{key!r} has the value {held[0]!r}, expected {token!r}")
    return found
