"""Leader elections: a lock whose holder publishes its name."""

from collections.abc import AsyncGenerator

from fastkv.client.recipes.client_protocol import RecipeClient
from fastkv.client.recipes.lock import Lock
from fastkv.client.results import Duration, Item, Text
from fastkv.client.transaction import Transaction


class Election:
    """A leader election. Created by `AsyncClient.election`."""

    def __init__(self, store: RecipeClient, home: bytes) -> None:
        self._store = store
        self._home = home
        self.key = home + b"held/0"
        """The key that exists while there is a leader."""

    def campaign(self, candidate: Text, *, ttl: Duration = 10.0, wait: Duration | None = None) -> Lock:
        """Create a candidacy. Its `async with` block is entered on becoming the leader; candidates lead in FIFO order.

        Args:
            candidate: The name that `leader` and `observe` report.
            ttl: The TTL of the candidate's lease, in seconds; see `AsyncClient.lock`.
            wait: The maximum wait for leadership in seconds. By default, wait indefinitely.

        Returns:
            A `Lock` for the term. `release()` or leaving the block resigns, and `token` increases with each term.

        Raises:
            Timeout: On entering the block, if `wait` elapsed.
            LockLost: From the block, if leadership was lost.

        Example:
            async with election.campaign("host-1") as term:
                await lead(fence=term.token)
        """
        return Lock(self._store, self._home, ttl=ttl, wait=wait, holder=candidate)

    async def leader(self) -> Item:
        """Return the current leader.

        Returns:
            An item whose value is the candidate's name and whose revision is the term's fencing token. It is false if
            there is no leader.

        Example:
            print((await election.leader()).text)
        """
        question = Transaction()
        question.get(self.key)
        item: Item = (await self._store.commit(question)).results[0]
        return item

    async def observe(self) -> AsyncGenerator[Item]:
        """Yield the current leader, and then the leader after each change, indefinitely.

        Yields:
            Items as returned by `leader`.

        Raises:
            Compacted: The observer fell behind the retained history.

        Example:
            async for leader in election.observe():
                print(leader.text)
        """
        async with self._store.watch(self.key) as changes:
            latest = await self.leader()
            yield latest
            async for change in changes:
                if change.revision > latest.revision:
                    yield change.item
