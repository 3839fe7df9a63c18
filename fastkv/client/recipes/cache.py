"""Caches: an in-process copy of the keys with a prefix, kept current by a watch."""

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
    """The contents of a cache. One thread writes while others read, so every step of an update must be atomic."""

    items: dict[bytes, Item] = field(default_factory=dict)
    """A deleted key may appear briefly, as a false item."""
    revision: int = 0
    failure: Exception | None = None

    def change(self, items: dict[bytes, Item], revision: int) -> None:
        """Apply changes atomically. A false item deletes its key."""
        self.items.update(items)
        self.revision = revision
        for key, item in items.items():
            if not item:
                del self.items[key]


class View(Mapping[Text, Item]):
    """A read-only mapping from keys (`str` or `bytes`) to items. Reads are local and never block."""

    def __init__(self, state: State) -> None:
        self.state = state

    @property
    def revision(self) -> int:
        """The revision up to which the cache is complete. It is refreshed within five seconds while connected."""
        return self.state.revision

    def copy(self) -> dict[bytes, Item]:
        """Return a consistent copy of the cache, which includes each transaction completely or not at all.

        Returns:
            A dictionary from keys, as bytes, to items.

        Raises:
            FastKVError: The cache has stopped following changes because of this error.

        Example:
            for key, item in flags.copy().items():
                print(key, item.text)
        """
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
        """Return the (key, item) pairs of a consistent copy; see `copy`."""
        return ItemsView(self.copy())

    def values(self) -> ValuesView[Item]:
        """Return the items of a consistent copy; see `copy`."""
        return ValuesView(self.copy())


class Cache(View):
    """A local copy of the keys with a prefix, kept current in an `async with` block. Created by `AsyncClient.cache`.

    While the cluster is unreachable, the contents and `revision` stay unchanged. If the missed changes have been
    compacted, the cache reloads all keys.
    """

    def __init__(self, store: RecipeClient, prefix: Text) -> None:
        super().__init__(State())
        self._store = store
        self._prefix = prefix
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def _read(self) -> None:
        """Load all keys, and drop those that no longer exist."""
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
        except FastKVError as error:        # readers must learn that the cache is no longer updated
            self.state.failure = error
            self._changed.set()

    async def reach(self, revision: int, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Wait until the cache includes all changes up to a revision, for example to read your own write.

        Args:
            revision: The revision to wait for.
            timeout: The maximum wait in seconds. By default, wait indefinitely.

        Raises:
            Timeout: The cache did not reach the revision in time.
            FastKVError: The cache has stopped following changes because of this error.

        Example:
            await flags.reach(await kv.put("flags/beta", "on"))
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
        """Stop following changes; the contents remain readable. Leaving the `async with` block calls this method.

        Example:
            await flags.close()
        """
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
