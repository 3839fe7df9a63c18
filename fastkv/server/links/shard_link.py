"""A node's connection to another shard. It is an ordinary client's, with the node's certificate and `shards.user`."""

import asyncio
import random
from functools import partial

from fastkv._core.codes import Opcode, Status
from fastkv.client.addresses import Address
from fastkv.client.connection import Connection
from fastkv.client.dialer import Dialer
from fastkv.client.settings import Settings
from fastkv.client.tls import ClientTls, encode_credentials
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError, DeadlinePassedError
from fastkv.config import OFF, NodeConfig
from fastkv.errors import FastKVError, Unauthenticated, Unavailable, error_for
from fastkv.net.happy_eyeballs import AllFailed
from fastkv.service.access.authentication import read_first_line
from fastkv.service.shards.remote import TIMEOUT_S
from fastkv.wire.client import RESERVE_CLIENT_ID
from fastkv.wire.shards import Ask


def _read_settings(config: NodeConfig, cluster: str) -> Settings:
    """Read the files for each connection, so that a renewal needs no restart."""
    tls, shards = config.tls, config.shards
    password = "" if shards.password_file == OFF else read_first_line(shards.password_file)
    return Settings(
        connect_timeout_s=TIMEOUT_S, cluster=cluster, client_id=RESERVE_CLIENT_ID,
        credentials=encode_credentials(shards.user, password, "") if password else b"",
        tls=ClientTls(True if tls.ca == OFF else tls.ca, (tls.cert, tls.key)) if tls.enabled else None,
        trusted_network=config.security.insecure,
    )  # fmt: skip


class ShardLink:
    """The `Link` of `service.shards.remote`."""

    def __init__(self, config: NodeConfig, cluster: str, addresses: list[str]) -> None:
        self._read_settings, self.addresses = partial(_read_settings, config, cluster), addresses
        self._connection: Connection | None = None
        self._connecting = asyncio.Lock()
        self._turn = random.randrange(1 << 16)      # spreads the polls over the shard's nodes

    async def request(self, ask: Ask, body: bytes = b"", timeout_s: float = TIMEOUT_S) -> bytes:
        """Send a request once, and return the response. Raise FastKVError, and use another node next time."""
        async with self._connecting:
            if self._connection is None or not self._connection.usable:
                self._connection = await self._connect()
        connection, deadline = self._connection, asyncio.get_running_loop().time() + timeout_s
        try:
            reply = await connection.request(Opcode.SHARD, bytes([ask]) + body, deadline)
        except (ConnectionLostError, DeadlinePassedError):
            connection.lose(ClientClosed())
            raise Unavailable(f"no response from {connection.address}") from None
        if reply.status != Status.OK:
            connection.retire()
            raise error_for(reply.status, reply.body.decode(errors="replace"))
        return reply.body

    async def _connect(self) -> Connection:
        self._turn += 1
        ordered = sorted(self.addresses)
        ordered = [ordered[(self._turn + i) % len(ordered)] for i in range(len(ordered))]
        try:
            return await Dialer(await asyncio.to_thread(self._read_settings)).first(list(map(Address.parse, ordered)))
        except AllFailed as failed:
            causes = zip(ordered, failed.errors, strict=True)
            is_refused = any(isinstance(error, Unauthenticated) for error in failed.errors)
            text = "; ".join(f"{address}: {error}" for address, error in causes)
            raise (Unauthenticated if is_refused else Unavailable)(text) from None
        except (OSError, ValueError) as error:
            raise FastKVError(f"invalid address, shards.password_file or certificate: {error}") from None

    def retire(self) -> None:
        """Use another node next time, but let the requests in flight finish."""
        if self._connection is not None:
            self._connection.retire()

    def close(self) -> None:
        """Disconnect."""
        if self._connection is not None:
            self._connection.lose(ClientClosed())
