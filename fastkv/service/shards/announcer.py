"""Makes every node of every shard learn a change of this shard now, and waits until it has (docs/adr/0114)."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import replace

from fastkv.errors import FastKVError
from fastkv.model.shard_map import Shard
from fastkv.service.shards.remote import TIMEOUT_S, Connect
from fastkv.service.shards.topology import Topology
from fastkv.wire.shards import Ask, Description

log = logging.getLogger(__name__)

WAIT_S = 3.0
"""How long a node that responds may take to learn of a change."""
REPEAT_S = 0.025

Condition = Callable[[Description], bool]


class Announcer:
    """Asks single nodes for their descriptions, which makes them poll this shard. `describe` returns this node's."""

    def __init__(self, node_id: str, describe: Callable[[], Description], topology: Topology, connect: Connect) -> None:
        self._node_id = node_id
        self._describe = describe
        self._topology = topology
        self._connect = connect

    async def announce(self, is_known: Condition, what: str) -> None:
        """Wait until each node of each shard in this site, including this one, meets a condition; see `wait_for`."""
        own = self._describe().cluster
        own = own.within([node.site for node in own.nodes if node.node_id == self._node_id])
        peers = replace(own, nodes=tuple(node for node in own.nodes if node.node_id != self._node_id))
        deadline = time.monotonic() + WAIT_S
        await self.wait_for([peers, *self._topology.nearby], is_known, what)
        while not is_known(self._describe()) and (left_s := deadline - time.monotonic()) > 0:
            await self._topology.wait_for_news(left_s)

    async def wait_for(self, shards: Iterable[Shard], condition: Condition, what: str, wait_s: float = WAIT_S) -> None:
        """Wait until each node of these shards meets a condition or fails, for about `wait_s` at most."""
        nodes = [(shard.name, address) for shard in shards for address in shard.addresses]
        deadline = time.monotonic() + wait_s
        results = await asyncio.gather(*(self._wait_for_node(*node, condition, deadline) for node in nodes))
        if problems := [problem for problem in results if problem]:
            log.info("%d of %d nodes have not confirmed %s: %s", len(problems), len(nodes), what, problems[0])

    async def _wait_for_node(self, shard: str, address: str, condition: Condition, deadline: float) -> str:
        """Return why the node does not meet the condition, or an empty string once it does."""
        with closing(self._connect(shard, [address])) as link:
            while (left_s := deadline - time.monotonic()) > 0:
                try:
                    claim = self._topology.current_claim()
                    response = await link.request(Ask.CURRENT_DESCRIPTION, claim, min(left_s, TIMEOUT_S))
                    if condition(Description.decode(response)):
                        return ""
                except (FastKVError, ValueError) as error:
                    return str(error)
                await asyncio.sleep(REPEAT_S)
        return f"{address} of shard {shard} timed out"
