"""INFO and PUBSUB for scripts, on the node that runs the script.

A script runs in a fiber, so nothing here may wait or use the event loop. PUBSUB therefore has the subscriber counts
that the peers have sent, as PUBLISH does. `spend` counts work towards the script's time, and may pause it.
"""

from collections.abc import Callable, Sequence
from itertools import chain

from fastkv._core.frontend.acl import Grants
from fastkv._core.redis.connection.client_state import ClientState
from fastkv.api.redis.client_info import ClientInfo
from fastkv.api.redis.commands import info
from fastkv.api.redis.globs import matches
from fastkv.api.redis.messaging.pubsub import may_subscribe
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL
from fastkv.api.redis.replies import CommandError, Reply, encode, printable
from fastkv.api.redis.session import ClientRegistry
from fastkv.wire.peer_requests import SubscriptionKind

INFO_WORK = 10_000
NAME_WORK = 20
"""In the engine's units of about 100 ns."""

Spend = Callable[[int], object]


class ScriptViewer:
    """Takes the place of a session in INFO: one on the port that serves the node's kind of clients."""

    def __init__(self, clients: ClientRegistry, db: int) -> None:
        config = clients.service.config
        port = config.server.redis_port or config.server.raft_port
        if clients.service.local_shard.slots is not None:
            port = config.server.redis_cluster_port or port
        self.clients = clients
        self.service = clients.service
        self.info = ClientInfo(config, {"sockname": (config.server.host, port)}.get)
        self.state = ClientState()
        self.state.select(db)


class ScriptCalls:
    """Executes the commands about the server that a script may call."""

    def __init__(self, clients: ClientRegistry) -> None:
        self._clients = clients

    def execute(self, arguments: list[bytes], grants: Grants | None, db: int, protocol: int, spend: Spend) -> bytes:
        """Return the encoded reply of INFO or PUBSUB, which may be an error."""
        if arguments[0].lower() == b"info":
            spend(INFO_WORK)
            requested = {each.lower() for each in arguments[1:]} or {b"default"}
            return encode(info.report(ScriptViewer(self._clients, db), requested), protocol)
        try:
            return self._pubsub(arguments[1:], grants, spend)
        except CommandError as error:
            return encode(error, protocol)

    def _pubsub(self, arguments: list[bytes], grants: Grants | None, spend: Spend) -> bytes:
        subcommand = arguments[0].lower() if arguments else b""
        kind = SHARD_CHANNEL if subcommand.startswith(b"shard") else CHANNEL
        match subcommand, arguments[1:]:
            case b"numsub" | b"shardnumsub", names:
                return encode(self._count(names, kind, grants, spend), 2)
            case b"channels" | b"shardchannels", []:
                return _encode_names(self._visible(kind, grants, spend), spend)
            case b"channels" | b"shardchannels", [pattern]:
                return _encode_names(self._visible(kind, grants, spend, pattern), spend)
            case b"numpat", []:
                return encode(len(self._visible(PATTERN, grants, spend)), 2)
        raise CommandError(f"ERR unknown subcommand or wrong number of arguments for 'pubsub|{printable(subcommand)}'")

    def _may_see(self, name: bytes, kind: SubscriptionKind, grants: Grants | None) -> bool:
        return may_subscribe(grants, name, kind, self._clients.service.config.limits.databases)

    def _count(self, names: Sequence[bytes], kind: SubscriptionKind, grants: Grants | None, spend: Spend) -> Reply:
        remote = self._clients.counts.counts_for_script()
        reply: list[Reply] = []
        for name in names:
            spend(NAME_WORK)
            count = 0
            if self._may_see(name, kind, grants):
                count = self._clients.channels.count(name, kind) + sum(peer.count(name, kind) for peer in remote)
            reply += name, count
        return reply

    def _visible(
        self, kind: SubscriptionKind, grants: Grants | None, spend: Spend, pattern: bytes = b"*"
    ) -> list[bytes]:
        remote = [peer.names(kind) for peer in self._clients.counts.counts_for_script()]
        found: dict[bytes, None] = {}
        for name in list(chain(self._clients.channels.names(kind), *remote)):
            spend(NAME_WORK + len(name) * len(pattern) // 32)       # the most that matching can take
            if self._may_see(name, kind, grants) and matches(pattern, name):
                found[name] = None
        return list(found)


def _encode_names(names: Sequence[bytes], spend: Spend) -> bytes:
    parts = [b"*%d\r\n" % len(names)]
    for name in names:
        spend(NAME_WORK)
        parts.append(encode(name, 2))
    return b"".join(parts)
