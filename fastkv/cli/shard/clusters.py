"""Requests to the clusters of a sharded deployment."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from fastkv.cli.client_factory import async_client
from fastkv.cli.node_status import canonical_address
from fastkv.cli.polling import async_polls
from fastkv.cli.reachable import find_addresses
from fastkv.cli.shard.waiting import NotYet
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.dialer import Dialer
from fastkv.client.marshalling import error_from_reply
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError, DeadlinePassedError
from fastkv.codec import Opcode, Status
from fastkv.errors import ChangeRefused, FastKVError, NotDone, ProtocolError, Unavailable, Unsupported, WrongCluster
from fastkv.model.shard_map import Endpoints, Shard, resolve
from fastkv.wire.shards import RETRY, Ask, Description, NodeReport, decode_sites, encode_claim

SHARED_ADDRESS = "advertise an address for each node, or run this command on the nodes' network"
_DESCRIBE = bytes([Ask.DESCRIPTION])


def is_same_cluster(one: Shard, other: Shard) -> bool:
    """Return whether two descriptions are of one cluster. A restored cluster may have the name of the old one."""
    is_apart = one.nodes and other.nodes and set(one.addresses).isdisjoint(other.addresses)
    return one.name == other.name and not is_apart


class Clusters:
    """Sends each request on a new connection. The methods raise FastKVError."""

    def __init__(self, timeout_s: float, connect: Callable[..., AsyncClient] = async_client) -> None:
        self.timeout_s = timeout_s
        self.connect = connect
        self._aliases: dict[str, str] = {}
        """The operator's address at which a node has answered, by its peer address."""
        self._disks: dict[str, set[str]] = {}
        """The disk IDs of that node's cluster, by the same key."""
        self._reachable: dict[str, str] = {}
        """The address that the command uses for a node, by its peer address."""

    # -- the way to a cluster ------------------------------------------------------------------------------------------

    async def locate(self, cluster: Shard) -> str:
        """Find the addresses at which this command reaches a cluster, and return them as `endpoints_of` does."""
        if any(node.raft not in self._reachable for node in cluster.nodes):
            advertised = {node.raft: node.binary for node in cluster.nodes}
            aliases = {node.raft: self._aliases.get(node.raft, "") for node in cluster.nodes}
            self._reachable |= await find_addresses(cluster.name, advertised, aliases, connect=self.connect)
        return self.endpoints_of(cluster)

    def endpoints_of(self, cluster: Shard) -> str:
        """Return a cluster's addresses in the form of --endpoints: those that `locate` has found, or the peers'."""
        return ",".join(dict.fromkeys(self._reachable.get(peer, peer) for peer in cluster.addresses))

    async def client(self, cluster: Shard, **options: object) -> AsyncClient:
        """Return a client that is bound to a cluster."""
        return self.connect(await self.locate(cluster), timeout=self.timeout_s, cluster=cluster.name, **options)

    # -- a cluster -----------------------------------------------------------------------------------------------------

    async def describe(self, cluster: Shard) -> Description:
        """Describe a cluster after a read round."""
        if not cluster.nodes:
            raise Unavailable(f"the node has not joined cluster {cluster.name!r} yet")
        async with await self.client(cluster, follow_leader=False) as kv:
            found = await kv._router.seed.describe(None)
        for peer in cluster.addresses:
            if found.disks and (expected := self._disks.get(peer)) and expected.isdisjoint(found.disks):
                raise WrongCluster(
                    f"from here, {self.endpoints_of(cluster)} is another cluster named {cluster.name!r} than the one "
                    f"at {self._aliases[peer]}; run this command on that cluster's own network"
                )
        await self.locate(found.cluster)        # its members may have changed
        return found

    async def lacking_sites(self, found: Description) -> list[str]:
        """Return the sites whose promotion would undo what `describe` has returned."""
        if not found.has_other_sites:
            return []
        answers = list((await self._ask_nodes(found.cluster, bytes([Ask.LACKING_SITES]), decode_sites)).values())
        if not (lists := [each for each in answers if isinstance(each, list)]):
            raise NotYet(f"no node of {found.cluster.name!r} has reported its sites: {answers[0]}")
        return min(lists, key=len)      # a node may merely lack a link

    async def change(self, cluster: Shard, action: str, **fields: object) -> dict[str, Any]:
        """Send a request of `service.shards.changes`. Raise NotYet if it has met another change, such as a duty's."""
        async with await self.client(cluster) as kv:
            try:
                return await kv.admin({"do": "shard", "action": action, **fields})
            except ChangeRefused as error:
                if str(error).endswith(RETRY):
                    raise NotYet(str(error)) from None
                raise

    # -- the operator's addresses --------------------------------------------------------------------------------------

    async def at_endpoints(self, endpoints: str) -> list[Description]:
        """Describe each cluster that one of the endpoints belongs to, even without a leader."""
        addresses = list(map(str, parse_endpoints(endpoints)))
        async for _ in async_polls(self.timeout_s):
            outcomes = await asyncio.gather(*map(self._describe_endpoint, addresses))
            found: list[Description] = []
            for node in [each for each in outcomes if isinstance(each, Description)]:
                if not any(is_same_cluster(node.cluster, each.cluster) for each in found):
                    found.append(node)
            if found:
                return found
            errors = [each for each in outcomes if isinstance(each, FastKVError)]
            if refusals := [each for each in errors if not isinstance(each, NotDone)]:
                raise refusals[0]
        raise Unavailable("no node is reachable: " + "; ".join(map(str, errors)))

    async def _describe_endpoint(self, address: str) -> Description | FastKVError:
        """Describe the node at one of the operator's addresses, which may be the only way to it."""
        try:
            node_id, found = await self._ask_node(address, "", _DESCRIBE, Description.decode)
        except FastKVError as error:
            return error
        for node in found.cluster.nodes:
            if node.node_id == node_id and canonical_address(address) != canonical_address(node.raft):
                self._aliases[node.raft] = address
                self._disks[node.raft] = set(found.disks)
        return found

    async def identify(self, endpoints: str) -> Description:
        """Describe the cluster at the endpoints after a read round. Raise ChangeRefused if they lead to several."""
        found = await self.at_endpoints(endpoints)
        if len(found) > 1:
            names = " and ".join(repr(each.cluster.name) for each in found)
            raise ChangeRefused(f"{endpoints} are nodes of clusters {names}: put commas only between those of one")
        return await self.describe(found[0].cluster)

    async def select(self, endpoints: str, name: str) -> Description:
        """Describe the shard with this name or, without one, the cluster at the endpoints."""
        found = await self.at_endpoints(endpoints)
        candidates = [each.cluster for each in found]
        if name:
            candidates = resolve(shard for each in found for shard in each.shards)
        chosen = [each for each in candidates if name in ("", each.name)]
        if len(chosen) != 1:
            names = ", ".join(each.name for each in candidates) or "none; see `fastkv shard init`"
            raise ChangeRefused(f"pass --shard with the name of one shard: {names}")
        return await self.describe(chosen[0])

    async def current_shards(self, endpoints: str, *, stale: bool = False) -> list[Shard]:
        """Return the shards as they describe themselves; none if the cluster is not sharded.

        With `stale`, a cluster that is not sharded needs no leader.
        """
        async with self.connect(endpoints, timeout=self.timeout_s) as kv:
            if not stale:       # a restarted node may not have applied its shard record yet
                await kv._router.seed.describe(None)
            if not (await kv.status()).get("shards"):
                return []
            shards = [each.cluster for each in await kv._router.on_all(None, lambda route: route.describe(None))]
        await self.at_endpoints(endpoints)
        await asyncio.gather(*map(self.locate, shards))
        return shards

    async def require_unchanged(self, endpoints: str, shards: list[Shard]) -> None:
        """Raise ChangeRefused if slots have moved since `current_shards` returned these."""
        if shards and [each.epoch for each in await self.current_shards(endpoints)] != [each.epoch for each in shards]:
            raise ChangeRefused("a shard has split meanwhile, so the result may lack keys; repeat the command")

    # -- single nodes --------------------------------------------------------------------------------------------------

    async def describe_nodes(self, cluster: Shard) -> dict[str, Description | FastKVError]:
        """Return what each node of a cluster knows, or why it does not say, by its peer address."""
        return await self._ask_nodes(cluster, _DESCRIBE, Description.decode)

    async def report_nodes(self, cluster: Shard, login_at: Shard | None = None) -> dict[str, NodeReport | FastKVError]:
        """Return the report of each node of a cluster, or why there is none, by its peer address."""
        request = bytes([Ask.NODE]) + (b"" if login_at is None else encode_claim("", login_at))
        return await self._ask_nodes(cluster, request, NodeReport.decode)

    async def _ask_nodes[T](
        self, cluster: Shard, request: bytes, decode: Callable[[bytes], T]
    ) -> dict[str, T | FastKVError]:
        async def ask(node: Endpoints) -> tuple[str, T | FastKVError]:
            address = self._reachable.get(node.raft, node.raft)
            try:
                node_id, answer = await self._ask_node(address, cluster.name, request, decode)
            except FastKVError as error:
                return node.raft, error
            if address != node.raft and node_id != node.node_id:
                # To the callers, an error in the result would mean that the node may be down.
                raise ChangeRefused(f"cannot reach {node.node_id} of {cluster.name!r} at {address}; {SHARED_ADDRESS}")
            return node.raft, answer

        await self.locate(cluster)
        return dict(await asyncio.gather(*map(ask, cluster.nodes)))

    async def _ask_node[T](
        self, address: str, name: str, request: bytes, decode: Callable[[bytes], T]
    ) -> tuple[str, T]:
        """Send a SHARD request once, and return the node's ID and answer. A client would retry a node that is down."""
        unconnected = self.connect(address, cluster=name)
        settings = replace(unconnected._cluster._settings, connect_timeout_s=self.timeout_s)
        try:
            connection = await Dialer(settings).open(Address.parse(address))
        except OSError as error:
            raise Unavailable(f"{address}: {error}") from None
        try:
            reply = await connection.request(Opcode.SHARD, request, asyncio.get_running_loop().time() + self.timeout_s)
        except (ConnectionLostError, DeadlinePassedError):
            raise Unavailable(f"{address}: no response") from None
        finally:
            connection.lose(ClientClosed())
        if reply.status in (Status.UNKNOWN_OPCODE, Status.UNSUPPORTED, Status.INVALID_REQUEST):
            raise Unsupported(f"{address} runs a release that is too old for this command; upgrade all nodes")
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        try:
            return connection.hello.node_id, decode(reply.body)
        except ValueError as error:
            raise ProtocolError(f"invalid response from {address}: {error}") from None
