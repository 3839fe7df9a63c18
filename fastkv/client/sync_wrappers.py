"""What the synchronous client gives for a `with` block or a `for` loop, each over its asynchronous counterpart."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine, Iterator
from types import TracebackType
from typing import Any, NoReturn, Protocol, Self, TypeVar

from fastkv.client.leases import Lease
from fastkv.client.results import Change, Item
from fastkv.client.scan import Scan
from fastkv.client.transaction import Transaction
from fastkv.client.transport_errors import ClientClosed
from fastkv.client.watch import Watch

T = TypeVar("T")


class Call(Protocol):
    """Runs a coroutine on the client's thread and waits for its result."""

    def __call__(self, make: Callable[[], Coroutine[Any, Any, T]], /) -> T: ...


class SyncScan:
    """The items of a range, in order; an iterator. Made by `Client.scan`."""

    def __init__(self, call: Call, scan: Scan) -> None:
        self._call = call
        self._scan = scan
        self._page: Iterator[Item] = iter(())

    @property
    def revision(self) -> int | None:
        """The revision that all items show; None until the first page is there. A watch can begin behind it."""
        return self._scan.revision

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Item:
        for item in self._page:
            return item
        self._page = iter(self.next_page())
        return next(self._page)

    def next_page(self) -> list[Item]:
        """The next page as a list. Empty once the scan is finished."""
        self._call(self._scan.fetch)
        return self._scan.take_items()      # on the thread that uses them, in whose cache they are then

    def next_lines(self) -> bytes:
        """The next page as `fastkv scan` prints it, in UTF-8. Empty once the scan is finished."""
        self._call(self._scan.fetch)
        return self._scan.take_lines()


class SyncTransaction(Transaction):
    """A transaction that is committed at the end of its block."""

    def __init__(self, commit: Callable[[Transaction], Transaction]) -> None:
        super().__init__()
        self._commit = commit

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None:
            self._commit(self)

    async def __aenter__(self) -> NoReturn:
        raise TypeError("this transaction belongs to a synchronous Client: use `with`")

    async def __aexit__(self, *error: object) -> None:
        """There is only for Python to call `__aenter__`, which explains."""


class SyncWatch:
    """An iterator over changes, and a context manager that ends the watch. Made by `Client.watch`.

    Several threads may take changes from it; each change goes to one of them. As with `Watch`, the `with` block is
    entered once the watch is established. A forked process goes on with a watch of its own, behind the same change.
    """

    def __init__(self, call: Call, watch: Watch) -> None:
        self._call = call
        self._watch = watch

    @property
    def revision(self) -> int | None:
        """All changes up to this revision were taken: a later watch goes on `after` it. None before it has begun."""
        return self._watch.revision

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        # Only an empty watch needs the other thread: it brings all changes that are there.
        while (change := self._watch.feed.take()) is None:
            if not self._call(self._watch.more):
                raise StopIteration
        return change

    def next_page(self, timeout: float | None = None) -> list[Change]:
        """All changes that are here, those of a revision together; it waits until there is one.

        Empty if none comes within `timeout` seconds, and once the watch was closed.
        """
        while self._call(lambda: self._watch.more(timeout)):
            if changes := self._watch.feed.take_all():
                return changes
        return []

    def go_on(self, take_over: Callable[[Watch], Watch]) -> None:
        """In a forked child: go on with a watch of the child's own."""
        self._watch = take_over(self._watch)

    def close(self) -> None:
        """End the watch, and whoever waits for its changes in another thread. A closed client has ended it already."""
        with contextlib.suppress(ClientClosed):
            self._call(self._watch.close)

    def __enter__(self) -> Self:
        self._call(self._watch.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class SyncLease:
    """A lease that is kept alive in a `with` block, and ends with it. Made by `Client.lease`; see `Lease`.

    Nothing can interrupt the block if the lease is lost: `check` says so, and the end of the block.
    """

    def __init__(self, call: Call, lease: Lease) -> None:
        self._call = call
        self._lease = lease

    @property
    def id(self) -> int:
        """The lease's number, by which others can find it."""
        return self._lease.id

    def __index__(self) -> int:
        return self._lease.id

    @property
    def left(self) -> float:
        """For how many seconds its keys are there unless it is revoked; 0 once it is lost, or has ended."""
        return self._lease.left

    def check(self) -> None:
        """LeaseNotFound if it is lost."""
        self._lease.check()

    def __enter__(self) -> Self:
        self._call(self._lease.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._call(lambda: self._lease.__aexit__(kind, error, traceback))
