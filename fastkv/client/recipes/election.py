"""Elections: a lock whose holder has a name, which everybody can see."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lock import Lock
from fastkv.client.results import Item, Text
from fastkv.client.transaction import Transaction


class Election:
    """Who leads. Made by `AsyncClient.election`."""

    def __init__(self, store: RecipeClient, home: bytes) -> None:
        self._store = store
        self._home = home
        self.key = home + b"held/0"
        """The leader's key, which is there while somebody leads."""

    def campaign(self, candidate: Text, *, ttl: float = 10.0, wait: float | None = None) -> Lock:
        """Lead, once those who came before do not: `async with election.campaign("host-1") as term:`.

        A term is a lock. `term.release()` resigns, and so does the end of the block; `term.token` grows with each term.
        """
        return Lock(self._store, self._home, ttl=ttl, wait=wait, holder=candidate)

    async def leader(self) -> Item:
        """The leader: the item's value is the candidate, its revision the term's token. False while nobody leads."""
        question = Transaction()
        question.get(self.key)
        item: Item = (await self._store.commit(question)).results[0]
        return item

    async def observe(self) -> AsyncGenerator[Item, None]:
        """The leader, as from `leader`, and again after each change. Without an end."""
        async with self._store.watch(self.key) as changes:
            latest = await self.leader()
            yield latest
            async for change in changes:
                if change.revision > latest.revision:
                    yield change.item
