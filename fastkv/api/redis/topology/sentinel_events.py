"""The events that a sentinel publishes to its own subscribers, in the format of Redis Sentinel."""

from collections.abc import Iterator

from fastkv.api.redis.topology.discovery import cluster_id
from fastkv.api.redis.topology.master import Health, Topology
from fastkv.config import HostPort, NodeConfig

SWITCH_MASTER = b"+switch-master"
EVENT_NAMES = frozenset(
    b"+switch-master +sdown -sdown +odown -odown +slave +sentinel +reboot +replica-reconf-done +slave-reconf-done "
    b"switch-master [-+]sdown [-+]odown".split()
)
"""The channels and the patterns that Sentinel clients subscribe to. That needs no permission."""


def events_between(
    config: NodeConfig, old: Topology, new: Topology, *, on_sentinel_port: bool
) -> Iterator[tuple[bytes, str]]:
    """Yield the channel and the text of each event that leads from one topology to the next."""
    if old.master is None or new.master is None:
        return
    name, master = config.cluster.name, _words(new.master.address)
    has_switched = old.master.address != new.master.address
    if has_switched:
        yield SWITCH_MASTER, f"{name} {_words(old.master.address)} {master}"
    for node in new.nodes.values():
        before = old.nodes.get(node.node_id)
        was_up = before is None or before.is_up
        if node.node_id != new.master.node_id:
            text = f"slave {node.address} {_words(node.address)} @ {name} {master}"
            is_new = has_switched or before is None or before.address != node.address
            yield from _changes(b"+slave", text, is_new=is_new, was_up=was_up, is_up=node.is_up)

        address = node.sentinel_address if on_sentinel_port else node.address
        if address is not None and node.node_id != new.status.node_id:
            text = f"sentinel {cluster_id(config.cluster.name, node.node_id)} {_words(address)} @ {name} {master}"
            is_new = before is None or address not in (before.address, before.sentinel_address)
            was_up = before is None or before.health != Health.DOWN
            yield from _changes(b"+sentinel", text, is_new=is_new, was_up=was_up, is_up=node.health != Health.DOWN)


def _changes(added: bytes, text: str, *, is_new: bool, was_up: bool, is_up: bool) -> Iterator[tuple[bytes, str]]:
    if is_new:
        yield added, text
    if is_up != (was_up or is_new):
        yield b"-sdown" if is_up else b"+sdown", text


def _words(address: HostPort) -> str:
    return f"{address.host} {address.port}"
