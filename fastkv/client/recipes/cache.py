"""Caches: the keys with a prefix, kept in this process and true up to a revision that they name."""

from __future__ import annotations

import asyncio
import random
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from dataclasses import dataclass, field
from types import TracebackType
from typing import Self

from fastkv.client.backoff import Backoff
from fastkv.client.marshalling import key_bytes
from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.results import Item, Text
from fastkv.client.transport_errors import ClientClosed
from fastkv.errors import FastKVError, NotDone, OutOfHistory, Timeout


@dataclass(slots=True)
class State:
    """What a cache has. One thread writes it while others read, so each step of it is a single one for them."""

    items: dict[bytes, Item] = field(default_factory=dict)
    """Those that are gone may be here for a moment, and are false."""
    revision: int = 0
    failure: Exception | None = None

    def change(self, items: dict[bytes, Item], revision: int) -> None:
        """Take over changes, all at once. An item that is false is gone."""
        self.items.update(items)
        self.revision = revision
        for key, item in items.items():
            if not item:
                del self.items[key]


class View(Mapping[Text, Item]):
    """A mapping from keys, as text or bytes, to their items. Reading it asks nobody, and never waits."""

    def __init__(self, state: State) -> None:
        self.state = state

    @property
    def revision(self) -> int:
        """All changes up to this revision are here. It grows at least every second while the cluster can be reached."""
        return self.state.revision

    def copy(self) -> dict[bytes, Item]:
        """All items as they are now: what one transaction has changed is here as a whole, or not at all."""
        if self.state.failure is not None:
            raise self.state.failure
        return {key: item for key, item in self.state.items.copy().items() if item}

    def __getitem__(self, key: Text) -> Item:
        if self.state.failure is not None:
            raise self.state.failure
        item = self.state.items.get(key_bytes(key))
        if not item:
            raise KeyError(key)
        return item

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.copy())

    def __len__(self) -> int:
        return len(self.copy())

    def items(self) -> ItemsView[Text, Item]:
        """Keys, as bytes, with their items, as of one moment."""
        return ItemsView(self.copy())

    def values(self) -> ValuesView[Item]:
        """The items, as of one moment."""
        return ValuesView(self.copy())


class Cache(View):
    """The keys with a prefix, kept here for an `async with` block. Made by `AsyncClient.cache`.

    If the cluster cannot be reached, it stays as it is, and so does its `revision`. If the changes since then are not
    kept any more, it reads all keys anew.
    """

    def __init__(self, store: RecipeClient, prefix: Text) -> None:
        super().__init__(State())
        self._store = store
        self._prefix = prefix
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def _read(self) -> None:
        """Read all keys, and forget those that are gone."""
        scan = self._store.scan(self._prefix)
        present = {item.key: item async for item in scan}
        assert scan.revision is not None
        gone = {key: Item(key, None) for key in self.state.items if key not in present}
        self._take(gone | present, scan.revision)

    def _take(self, items: dict[bytes, Item], revision: int) -> None:
        self.state.change(items, revision)
        self._changed.set()
        self._changed = asyncio.Event()

    async def _follow(self) -> None:
        backoff, compacted = Backoff(random.Random()), False
        while True:
            try:
                if compacted:
                    await self._read()
                    compacted = False
                async with self._store.watch(prefix=self._prefix, after=self.revision) as watch:
                    active = True
                    while active:
                        backoff.reset()
                        changes = watch.feed.take_all()
                        self._take({change.key: change.item for change in changes}, watch.revision or self.revision)
                        active = await watch.feed.news()
            except OutOfHistory:
                compacted = True
            except ClientClosed:
                raise
            except NotDone:
                await asyncio.sleep(backoff.next_s())

    async def _keep(self) -> None:
        try:
            await self._follow()
        except FastKVError as error:        # whoever reads has to know that nothing changes here any more
            self.state.failure = error
            self._changed.set()

    async def reach(self, revision: int, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Wait until all changes up to a revision are here: that of a write of one's own, or of somebody's message.

        Timeout if that takes longer than so many seconds.
        """
        try:
            async with asyncio.timeout(timeout):
                while self.revision < revision:
                    if self.state.failure is not None:
                        raise self.state.failure
                    await self._changed.wait()
        except TimeoutError:
            raise Timeout(f"timed out waiting for revision {revision}: the cache is at {self.revision}") from None

    async def close(self) -> None:
        """Follow no more changes. What is here stays as it is."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def __aenter__(self) -> Self:
        await self._read()
        self._task = asyncio.create_task(self._keep())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()
