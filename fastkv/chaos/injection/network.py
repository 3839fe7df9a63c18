"""The network interface that faults use: node addresses, and a rule for each direction between two nodes.

`ProxyNetwork` puts a proxy in front of each node and needs no privileges. `namespaces.NamespaceNetwork` gives each node
its own network stack and drops packets. Rules refer to clients by the name `proxy.CLIENT`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from fastkv.chaos.injection.proxy import PASS, Links, Rule
from fastkv.chaos.local.ports import free_ports
from fastkv.errors import FastKVError

DELAY, LOSS, HALF_OPEN = "delay", "loss", "half-open"


class PrerequisiteError(FastKVError):
    """A required tool or privilege is missing. The message says how to get it."""

    code = "MISSING"


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The ports that a node listens on, and the port at which others reach its binary protocol."""

    host: str
    raft_port: int
    http_port: int
    advertised_port: int
    etcd_port: int

    @property
    def raft(self) -> str:
        """The binary protocol address that peers and clients connect to."""
        return f"{self.host}:{self.advertised_port}"

    @property
    def http(self) -> str:
        """The HTTP address, which is never proxied."""
        return f"{self.host}:{self.http_port}"

    @property
    def etcd(self) -> str:
        """The address of etcd's API, which is never proxied."""
        return f"{self.host}:{self.etcd_port}"


class Network(Protocol):
    """The network between the nodes and the clients of a run."""

    addresses: dict[str, NodeAddress]
    capabilities: frozenset[str]
    """The supported subset of `DELAY`, `LOSS` and `HALF_OPEN`. Every network can block traffic."""

    async def start(self) -> None:
        """Set up the network. Raises OSError or PrerequisiteError on failure."""

    async def close(self) -> None:
        """Tear down the network."""

    async def set_rules(self, rules: dict[tuple[str, str], Rule]) -> None:
        """Replace all rules. The keys are (source, target) pairs."""

    def make_half_open(self, one: str, other: str) -> int:
        """Make the connections between two nodes half-open, and return their number."""

    def close_half_open(self) -> None:
        """Close the half-open connections."""

    async def count_withheld(self) -> int:
        """Return the total bytes or packets blocked so far. An increase shows that a fault affected traffic."""

    def command(self, node: str, command: Sequence[str]) -> list[str]:
        """Return a command that runs `command` on the given node."""


class ProxyNetwork(Links):
    """A network on 127.0.0.1, implemented by proxies in this process."""

    capabilities = frozenset({DELAY, LOSS, HALF_OPEN})

    def __init__(self, names: Sequence[str], *, seed: int = 0) -> None:
        ports = free_ports(4 * len(names))
        self.addresses = {
            name: NodeAddress("127.0.0.1", *ports[4 * number : 4 * number + 4]) for number, name in enumerate(names)
        }
        routes = {name: (address.advertised_port, address.raft_port) for name, address in self.addresses.items()}
        super().__init__(routes, seed=seed)

    async def set_rules(self, rules: dict[tuple[str, str], Rule]) -> None:
        """See `Network.set_rules`."""
        for pair in self._rules.keys() | rules.keys():
            self.set(*pair, rules.get(pair, PASS))

    async def count_withheld(self) -> int:
        """Return the number of bytes blocked so far."""
        return self.withheld

    def command(self, node: str, command: Sequence[str]) -> list[str]:
        """Return `command` unchanged: all nodes share this machine's network."""
        return list(command)
