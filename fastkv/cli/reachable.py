"""Finds out whether a command reaches a cluster's nodes at their peer addresses, or only at the advertised ones."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from fastkv.cli.client_factory import async_client
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address
from fastkv.client.dialer import Dialer
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import Unauthenticated
from fastkv.net.happy_eyeballs import AllFailed, race


async def find_addresses(
    cluster: str, *alternatives: Mapping[str, str], connect: Callable[..., AsyncClient] = async_client
) -> dict[str, str]:
    """Return the address at which the command reaches each node, by its peer address.

    Each alternative has another address for each node, or an empty string. They count, in order, if no peer address
    answers. The result is empty if there is no other address, or if nothing answers.
    """
    peers = {peer: peer for peer in alternatives[0]}
    others = [{peer: other or peer for peer, other in each.items()} for each in alternatives if any(each.values())]
    if all(each == peers for each in others):
        return {}
    settings = connect(",".join(peers), cluster=cluster)._cluster._settings
    for addresses in (peers, *others):
        if await _any_answers(addresses.values(), settings):
            return addresses
    return {}


async def _any_answers(addresses: Iterable[str], settings: Settings) -> bool:
    try:
        await race([partial(_greet, address, settings) for address in set(addresses)], lambda _: None, stagger_s=0)
    except AllFailed as failed:
        return any(isinstance(error, Unauthenticated) for error in failed.errors)      # the command reports that
    return True


async def _greet(address: str, settings: Settings) -> None:
    connection = await Dialer(settings).open(Address.parse(address))
    connection.lose(ClientClosed())
    await asyncio.shield(connection.closed)
