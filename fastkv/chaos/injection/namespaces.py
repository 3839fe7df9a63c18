"""A network in which each node has its own Linux network namespace, and faults drop real packets.

Requires root. The run itself moves into a new namespace that contains only a bridge, and a veth pair connects each node
to the bridge. The namespaces are anonymous, and each is kept alive by a process that exits with the run. So nothing is
left behind, however the run ends, and concurrent runs cannot interfere.

nftables rules drop traffic to a node on ingress at that node, and traffic to clients on egress at the sender.
"""

import asyncio
import contextlib
import ctypes
import json
import os
import shutil
import subprocess
from collections.abc import Sequence

from fastkv.chaos.injection.network import LOSS, NodeAddress, PrerequisiteError
from fastkv.chaos.injection.proxy import CLIENT, PASS, Rule

CLONE_NEWNET = 0x40000000
BRIDGE = "hub"
CLIENTS_ADDRESS = "10.0.0.1"
RAFT_PORT, HTTP_PORT, ETCD_PORT = 9001, 8081, 2379
TOOLS = {"ip": "iproute2", "nft": "nftables", "nsenter": "util-linux", "unshare": "util-linux"}
"""The required commands and their Debian packages."""
HOLDER = ("unshare", "--net", "--", "sh", "-c", "echo; exec cat")
"""A command that keeps a namespace alive. It prints a line when ready, and exits when its stdin closes."""
TABLE = """
table inet chaos {
    chain input { type filter hook input priority 0; policy accept; }
    chain output { type filter hook output priority 0; policy accept; }
}
"""


def check() -> None:
    """Raise PrerequisiteError if a required tool is missing or the user is not root."""
    missing = sorted({package for tool, package in TOOLS.items() if shutil.which(tool) is None})
    if missing:
        raise PrerequisiteError(
            f"--network namespaces requires {' and '.join(missing)}: sudo apt-get install {' '.join(missing)}"
        )
    if os.geteuid() != 0:
        raise PrerequisiteError("--network namespaces requires root: run it with sudo, or use --network proxies")


def enter() -> None:
    """Move this process and its future children into a new network namespace. Raises PrerequisiteError on failure."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET) != 0:
        reason = os.strerror(ctypes.get_errno())
        raise PrerequisiteError(
            f"cannot create a network namespace ({reason}): a container needs --privileged; or use --network proxies"
        )
    _run("ip", "link", "set", "lo", "up")


class NamespaceNetwork:
    """A network of namespaces. The process must first call `enter`."""

    capabilities = frozenset({LOSS})

    def __init__(self, names: Sequence[str]) -> None:
        self.addresses = {
            name: NodeAddress(f"10.0.0.{10 + number}", RAFT_PORT, HTTP_PORT, RAFT_PORT, ETCD_PORT)
            for number, name in enumerate(names)
        }
        self._holders: dict[str, subprocess.Popen[bytes]] = {}
        self._ruled: set[str] = set()
        self._dropped = 0

    async def start(self) -> None:
        """Create the bridge, the namespaces and the devices. Raises PrerequisiteError on failure."""
        _run("ip", "link", "add", BRIDGE, "type", "bridge")
        _run("ip", "addr", "add", f"{CLIENTS_ADDRESS}/24", "dev", BRIDGE)
        _run("ip", "link", "set", BRIDGE, "up")
        for number, (name, address) in enumerate(self.addresses.items()):
            holder = self._holders[name] = _hold()
            device = f"node{number}"
            _run("ip", "link", "add", device, "type", "veth", "peer", "name", "eth0", "netns", str(holder.pid))
            _run("ip", "link", "set", device, "master", BRIDGE, "up")
            for command in (f"addr add {address.host}/24 dev eth0", "link set lo up", "link set eth0 up"):
                _run(*self.command(name, ("ip", *command.split())))
            _run(*self.command(name, ("nft", "-f", "-")), text=TABLE)

    async def close(self) -> None:
        """Delete the devices and stop the holder processes. The kernel then removes the namespaces asynchronously."""
        for device in (*(f"node{number}" for number in range(len(self._holders))), BRIDGE):
            with contextlib.suppress(PrerequisiteError):     # it may not exist if `start` failed
                _run("ip", "link", "del", device)
        for holder in self._holders.values():
            for pipe in (holder.stdin, holder.stdout):
                if pipe is not None:
                    pipe.close()
            holder.wait()
        self._holders.clear()

    def command(self, node: str, command: Sequence[str]) -> list[str]:
        """Return a command that runs `command` in the node's namespace."""
        return ["nsenter", f"--net=/proc/{self._holders[node].pid}/ns/net", "--", *command]

    async def set_rules(self, rules: dict[tuple[str, str], Rule]) -> None:
        """See `network.Network.set_rules`. Delays are not supported."""
        lines: dict[str, list[str]] = {name: [] for name in self.addresses}
        for (source, target), rule in rules.items():
            if rule != PASS:
                node, text = self._line(source, target, rule)
                lines[node].append(text)
        ruled = {node for node, texts in lines.items() if texts}
        await asyncio.gather(*(self._load(node, lines[node]) for node in ruled | self._ruled))
        self._ruled = ruled

    def _line(self, source: str, target: str, rule: Rule) -> tuple[str, str]:
        """Return the node that enforces the rule, and the nft command for it."""
        part = "" if rule.blocked else f"numgen random mod 1000 < {round(rule.loss * 1000)} "
        if target == CLIENT:
            return source, f"add rule inet chaos output ip daddr {CLIENTS_ADDRESS} {part}counter drop"
        source_ip = CLIENTS_ADDRESS if source == CLIENT else self.addresses[source].host
        return target, f"add rule inet chaos input ip saddr {source_ip} {part}counter drop"

    async def _load(self, node: str, lines: list[str]) -> None:
        dropped = await self._dropped_packets(node)
        self._dropped += dropped        # separate from the await, or concurrent updates would be lost
        await self._nft(node, "; ".join(("flush table inet chaos", *lines)))

    async def _nft(self, node: str, *arguments: str) -> bytes:
        process = await asyncio.create_subprocess_exec(
            *self.command(node, ("nft", *arguments)),
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        out, error = await process.communicate()
        if process.returncode != 0:
            raise PrerequisiteError(f"nft failed: {error.decode().strip().splitlines()[0]}")
        return out

    async def _dropped_packets(self, node: str) -> int:
        """Return the number of packets that the node's current rules have dropped."""
        listed = json.loads(await self._nft(node, "-j", "list table inet chaos"))["nftables"]
        parts = [part for item in listed if "rule" in item for part in item["rule"]["expr"]]
        return sum(int(part["counter"]["packets"]) for part in parts if "counter" in part)

    async def count_withheld(self) -> int:
        """Return the number of packets dropped so far."""
        return self._dropped + sum(await asyncio.gather(*(self._dropped_packets(node) for node in self._ruled)))

    def make_half_open(self, one: str, other: str) -> int:
        """Raise NotImplementedError: this network does not support half-open connections."""
        raise NotImplementedError

    def close_half_open(self) -> None:
        """Do nothing: this network has no half-open connections."""


def _hold() -> subprocess.Popen[bytes]:
    """Start a process that holds a new namespace."""
    holder = subprocess.Popen(HOLDER, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert holder.stdout is not None
    holder.stdout.readline()
    return holder


def _run(*command: str, text: str = "") -> None:
    done = subprocess.run(command, input=text.encode(), capture_output=True, check=False)
    if done.returncode != 0:
        reason = done.stderr.decode(errors="replace").strip() or f"exit status {done.returncode}"
        raise PrerequisiteError(f"`{' '.join(command)}` failed: {reason.splitlines()[0]}")
