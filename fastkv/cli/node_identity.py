"""Finds out which node answers at an address, before a command changes something on the strength of that address."""

import asyncio
import json
from collections.abc import Sequence
from itertools import combinations
from typing import Any, NamedTuple

import click

from fastkv.cli.client_factory import client_tls, credentials, trusted_network
from fastkv.cli.node_status import connect_timeout
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.connection import Reply
from fastkv.client.dialer import Dialer
from fastkv.client.marshalling import error_from_reply
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError, DeadlinePassedError
from fastkv.codec import Opcode, Status
from fastkv.errors import FastKVError, OutcomeUnknown, Unavailable, error_for
from fastkv.model.shard_map import Shard
from fastkv.wire.client import RESERVE_CLIENT_ID
from fastkv.wire.shards import STANDBY, Ask


class Identity(NamedTuple):
    """A node, as it describes itself."""

    address: Address
    """Where it has answered."""
    cluster: str
    node_id: str
    status: dict[str, Any]

    @property
    def members(self) -> dict[str, str]:
        """The address of each member that it knows, by ID. A node that waits to be added knows none."""
        return {node_id: node["address"] for node_id, node in self.status["nodes"].items()}

    @property
    def commit_index(self) -> int:
        """The last entry that it knows to be committed."""
        return int(self.status["health"]["commit_index"])

    @property
    def is_standby(self) -> bool:
        """Whether its cluster is the standby of a split."""
        return any((row["name"], row["state"]) == (self.cluster, STANDBY) for row in self.status.get("shards", ()))

    def knows(self, other: Identity) -> bool:
        """Return whether a node belongs to this node's cluster, or to one of its shards.

        Unrelated clusters often have the same name and the same node IDs. So their identities must be equal, or without
        those, they must share a member's address.
        """
        foundings = self.status.get("founding"), other.status.get("founding")
        if self.cluster == other.cluster and all(foundings):
            return foundings[0] == foundings[1]
        clusters = {shard.name: shard.addresses for shard in map(Shard.from_json, self.status.get("shards", ()))}
        clusters[self.cluster] = list(self.members.values())
        if other.cluster not in clusters:
            return False
        return not other.members or not set(other.members.values()).isdisjoint(clusters[other.cluster])


def identify(addresses: Sequence[Address], timeout_s: float, *, cluster: str = "") -> list[Identity | Exception]:
    """Ask each address once, and return who has answered or why none has.

    With `cluster`, a node of another one answers with WrongCluster, even if it would not accept the credentials.
    """
    settings = _settings(timeout_s, cluster)

    async def ask_all() -> list[Identity | Exception]:
        return await asyncio.gather(*(_ask(address, settings) for address in addresses))

    return asyncio.run(ask_all())


def send_admin(node: Identity, request: dict[str, Any], timeout_s: float) -> None:
    """Send an ADMIN request once, to this very node, even if it has no leader. Raises FastKVError."""
    settings = _settings(timeout_s, node.cluster)
    try:
        reply = asyncio.run(_request(node.address, settings, Opcode.ADMIN, json.dumps(request).encode(), timeout_s))
    except OSError as error:
        raise Unavailable(f"cannot connect to {node.node_id} at {node.address}: {error}") from None
    except (ConnectionLostError, DeadlinePassedError):
        raise OutcomeUnknown(f"no response from {node.node_id} at {node.address}") from None
    if reply.status != Status.OK:
        raise error_for(reply.status, str(json.loads(reply.body)["error"]))


def is_current(node: Identity, timeout_s: float) -> bool:
    """Return whether this very node serves a linearizable read, for which a quorum must confirm its leader."""
    settings = _settings(timeout_s, node.cluster)
    read = bytes([Ask.CURRENT_DESCRIPTION])     # it needs no permission, and a standby does not hold it back
    try:
        reply = asyncio.run(_request(node.address, settings, Opcode.SHARD, read, settings.connect_timeout_s))
    except (OSError, FastKVError, ConnectionLostError, DeadlinePassedError):
        return False
    return reply.status == Status.OK


def _settings(timeout_s: float, cluster: str) -> Settings:
    return Settings(
        connect_timeout_s=connect_timeout(timeout_s), cluster=cluster, credentials=credentials(), tls=client_tls(),
        trusted_network=trusted_network(), client_id=RESERVE_CLIENT_ID,
    )  # fmt: skip


async def _request(address: Address, settings: Settings, opcode: int, body: bytes, timeout_s: float) -> Reply:
    connection = await Dialer(settings).open(address)
    try:
        return await connection.request(opcode, body, asyncio.get_running_loop().time() + timeout_s)
    finally:
        connection.lose(ClientClosed())
        await connection.closed


async def _ask(address: Address, settings: Settings) -> Identity | Exception:
    try:
        reply = await _request(address, settings, Opcode.STATUS, b"", settings.connect_timeout_s)
    except (OSError, FastKVError, ConnectionLostError, DeadlinePassedError) as error:
        return error
    if reply.status != Status.OK:
        return error_from_reply(reply)
    hello = reply.connection.hello
    return Identity(address, hello.cluster, hello.node_id, json.loads(reply.body))


def require_related(endpoints: str, timeout_s: float) -> list[Identity]:
    """Return the endpoints that answer. Raises UsageError unless they belong to one cluster, or to its shards."""
    found = [each for each in identify(parse_endpoints(endpoints), timeout_s) if isinstance(each, Identity)]
    for one, other in combinations(found, 2):
        if not one.knows(other) and not other.knows(one):
            raise click.UsageError(
                f"--endpoints has nodes of separate clusters: {one.address} is in {one.cluster!r}, and "
                f"{other.address} in {other.cluster!r}. Nothing was changed; list only the cluster that you mean"
            )
    return found
