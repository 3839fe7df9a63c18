"""The network of a run, as faults see it: rules for each direction between two nodes, and each node's addresses.

`ProxyNetwork` needs no rights: a proxy in front of each node (`links`). `namespaces.NamespaceNetwork` gives each node a network
stack of its own, and cuts packets. Clients are on the network, too: under the name `links.CLIENT`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from fastkv.chaos.ports import free_ports
from fastkv.chaos.proxy import PASS, Links, Rule
from fastkv.errors import FastKVError

DELAY, LOSS, HALF_OPEN = "delay", "loss", "half-open"


class PrerequisiteError(FastKVError):
    """A tool or a right that a run needs is not there; the text says which, and how to get it."""

    code = "MISSING"


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """Where a node listens, and where everybody else reaches its raw-TCP port."""

    host: str
    raft_port: int
    http_port: int
    advertised_port: int

    @property
    def raft(self) -> str:
        """The raw-TCP address that others dial."""
        return f"{self.host}:{self.advertised_port}"

    @property
    def http(self) -> str:
        """The address for HTTP, without a proxy."""
        return f"{self.host}:{self.http_port}"


class Network(Protocol):
    """The network between the nodes and the clients of a run."""

    addresses: dict[str, NodeAddress]
    capabilities: frozenset[str]
    """Which of `DELAY`, `LOSS` and `HALF_OPEN` it can do; every network can block."""

    async def start(self) -> None:
        """Set the network up. OSError or PrerequisiteError if that fails."""

    async def close(self) -> None:
        """Remove the network."""

    async def set(self, rules: dict[tuple[str, str], Rule]) -> None:
        """Replace all rules by these, for each (source, target)."""

    async def make_half_open(self, one: str, other: str) -> int:
        """Make the connections between two nodes half-open, and return their number."""

    async def close_half_open(self) -> None:
        """End the half-open connections."""

    async def withheld(self) -> int:
        """How many bytes or packets the rules have held back so far: more if a fault meets traffic."""

    def command(self, node: str, command: Sequence[str]) -> list[str]:
        """The command that runs `command` on this node."""


class ProxyNetwork:
    """A network on 127.0.0.1, by proxies in this process."""

    capabilities = frozenset({DELAY, LOSS, HALF_OPEN})

    def __init__(self, names: Sequence[str], *, seed: int = 0) -> None:
        ports = free_ports(3 * len(names))
        self.addresses = {
            name: NodeAddress("127.0.0.1", *ports[3 * number : 3 * number + 3]) for number, name in enumerate(names)
        }
        routes = {name: (address.advertised_port, address.raft_port) for name, address in self.addresses.items()}
        self.links = Links(routes, seed=seed)
        self._ruled: set[tuple[str, str]] = set()

    async def start(self) -> None:
        """Listen."""
        await self.links.start()

    async def close(self) -> None:
        """Cut every connection."""
        await self.links.close()

    async def set(self, rules: dict[tuple[str, str], Rule]) -> None:
        """See `Network.set`."""
        for pair in self._ruled - rules.keys():
            self.links.set(*pair, PASS)
        for pair, rule in rules.items():
            self.links.set(*pair, rule)
        self._ruled = set(rules)

    async def make_half_open(self, one: str, other: str) -> int:
        """See `Network.make_half_open`."""
        return self.links.make_half_open(one, other)

    async def close_half_open(self) -> None:
        """See `Network.close_half_open`."""
        self.links.close_half_open()

    async def withheld(self) -> int:
        """Bytes."""
        return self.links.withheld

    def command(self, node: str, command: Sequence[str]) -> list[str]:
        """`command` itself: all nodes are on this machine."""
        return list(command)
