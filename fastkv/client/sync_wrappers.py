"""Blocking wrappers for scans, transactions, watches and leases."""

import contextlib
from collections.abc import Callable, Coroutine, Iterator
from types import TracebackType
from typing import Any, NoReturn, Protocol, Self

from fastkv.client.leases import Lease
from fastkv.client.results import Change, Item
from fastkv.client.scan import Scan
from fastkv.client.transaction import Transaction
from fastkv.client.transport_errors import ClientClosed
from fastkv.client.watch import Watch


class Call(Protocol):
    """Runs a coroutine on the client's thread and waits for its result."""

    def __call__[T](self, make: Callable[[], Coroutine[Any, Any, T]], /) -> T: ...


class SyncScan:
    """An iterator over the items of a range, in order. Created by `Client.scan`."""

    def __init__(self, call: Call, scan: Scan) -> None:
        self._call = call
        self._scan = scan
        self._page: Iterator[Item] = iter(())

    @property
    def revision(self) -> int | None:
        """The revision of the view, or None before the first page arrives. A watch can start after it."""
        return self._scan.revision

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Item:
        for item in self._page:
            return item
        self._page = iter(self.next_page())
        return next(self._page)

    def next_page(self) -> list[Item]:
        """Return the next page of items, or an empty list once the scan is finished. See `Scan.next_page`.

        Example:
            while page := scan.next_page():
                print(len(page))
        """
        self._call(self._scan.fetch)
        return self._scan.take_items()      # decode on the thread that uses the items, for cache locality

    def next_lines(self) -> bytes:
        """Return the next page in UTF-8 as `fastkv scan` prints it; empty at the end. Raises as `next_page` does.

        Example:
            while lines := scan.next_lines():
                sys.stdout.buffer.write(lines)
        """
        self._call(self._scan.fetch)
        return self._scan.take_lines()


class SyncTransaction(Transaction):
    """A transaction that is committed at the end of its `with` block, unless the block raises."""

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
        """Do nothing. Python calls `__aenter__`, which explains the mistake, only if this method exists."""


class SyncWatch:
    """An iterator over changes, and a context manager that closes it. Created by `Client.watch`.

    Several threads may consume it; each change goes to one of them. The `with` block is entered once the watch is
    established. After a fork, parent and child continue independently from the same position.
    """

    def __init__(self, call: Call, watch: Watch) -> None:
        self._call = call
        self._watch = watch

    @property
    def revision(self) -> int | None:
        """The revision up to which all changes were consumed; resume with `after=`. None before the watch starts."""
        return self._watch.revision

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        # Buffered changes are taken directly. The loop thread is needed only when the buffer is empty.
        while (change := self._watch.feed.take()) is None:
            if not self._call(self._watch.more):
                raise StopIteration
        return change

    def next_page(self, timeout: float | None = None) -> list[Change]:
        """Wait up to `timeout` seconds for a change, and return all buffered changes. See `Watch.next_page`.

        Example:
            for change in watch.next_page(timeout=1):
                print(change.key)
        """
        while self._call(lambda: self._watch.more(timeout)):
            if changes := self._watch.feed.take_all():
                return changes
        return []

    def resume_after_fork(self, resume: Callable[[Watch], Watch]) -> None:
        """Replace the inherited watch with the child's own copy after a fork. Called by the client."""
        self._watch = resume(self._watch)

    def close(self) -> None:
        """Stop the watch and end the iteration in any waiting thread. Does nothing if the client is closed.

        Example:
            watch.close()
        """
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
    """A lease that is granted, renewed and revoked by a `with` block. Created by `Client.lease`; see `Lease`.

    The block is not interrupted if the lease is lost. Instead, `check` and leaving the block raise LeaseNotFound.
    """

    def __init__(self, call: Call, lease: Lease) -> None:
        self._call = call
        self._lease = lease

    @property
    def id(self) -> int:
        """The lease ID. Raises RuntimeError before the block is entered."""
        return self._lease.id

    def __index__(self) -> int:
        return self._lease.id

    @property
    def left(self) -> float:
        """The seconds for which the keys cannot expire, though they can be revoked; 0 once lost or ended."""
        return self._lease.left

    def check(self) -> None:
        """Raise LeaseNotFound if the lease is lost or its block has ended. See `Lease.check`.

        Example:
            lease.check()
        """
        self._lease.check()

    def __enter__(self) -> Self:
        self._call(self._lease.__aenter__)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._call(lambda: self._lease.__aexit__(kind, error, traceback))
