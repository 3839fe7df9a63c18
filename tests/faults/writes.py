"""Writes to a cluster that has faults."""

import itertools

from tests.e2e.background import LIMIT_S
from tests.framework.cluster import Cluster, Node, eventually


def write(cluster: Cluster, key: str, value: str, *, among: list[Node] | None = None) -> bool:
    """Put it, through whichever node takes it: on a busy machine leaders change by themselves."""
    nodes = itertools.cycle(among if among is not None else list(cluster))
    return eventually(lambda: next(nodes).put(key, value)[0] in (200, 201), within_s=LIMIT_S, what="a write")
