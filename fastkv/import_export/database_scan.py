"""Reads the keys with a prefix from one database, or from all databases at one revision."""

from collections.abc import Iterator
from functools import partial

from fastkv.client import Client, Item, SyncScan
from fastkv.client.results import ConsistencyName
from fastkv.codec import PRIVATE_DB
from fastkv.errors import Compacted, InvalidDatabase, NotDone, PermissionDenied, RequestError


class DatabaseScan:
    """Iterates over (database, item). `db` is the client's database, or None to read all of them from database 0 on.

    The scans of the databases advance in turn, because a node releases the view of a scan that pauses for too long.
    The first item is in the lowest database that has any.
    """

    def __init__(
        self, kv: Client, prefix: bytes, consistency: ConsistencyName, db: int | None, *, limit: int | None = None
    ) -> None:
        self._kv = kv
        self._scan = partial(kv.scan, prefix=prefix, consistency=consistency, limit=limit)
        self._db = db
        self.omissions: list[str] = []
        """The databases that cannot be read. Like `warnings`, it is complete once the iteration has begun."""
        self.warnings: list[str] = []

    def __iter__(self) -> Iterator[tuple[int, Item]]:
        first = self._scan()
        scans = [(self._db or 0, first, first.next_page())]
        if self._db is None:
            scans += self._begin_others(first.revision)
        while scans := [(db, scan, page) for db, scan, page in scans if page]:
            for db, _, page in scans:
                for item in page:
                    yield db, item
            scans = [(db, scan, scan.next_page()) for db, scan, _ in scans]

    def _begin_others(self, revision: int | None) -> list[tuple[int, SyncScan, list[Item]]]:
        """Read the first page of every database but 0. The key counts in the status may lag, so each one is tried."""
        scans = []
        denied: list[int] = []
        unverified: list[int] = []
        for db in range(1, PRIVATE_DB):
            scan = self._scan(db=db, revision=revision)
            try:
                scans.append((db, scan, scan.next_page()))
            except InvalidDatabase:
                self.omissions += _about(self._nonempty_from(db), "not exported, because limits.databases is too low")
                break
            except PermissionDenied:
                denied.append(db)
            except Compacted as error:
                if self._scan(db=db, limit=1, keys_only=True).next_page():
                    cause = f"cannot read database {db} at the same revision as database 0: {error}"
                    raise Compacted(f"{cause}; export each database with --db", revision=error.revision) from None
                unverified.append(db)
        self.omissions += _about(denied, "not exported, because permission is denied; select a database with --db")
        self.warnings += _about(unverified, "no keys found, but at a later revision, because the history is short")
        return scans

    def _nonempty_from(self, first: int) -> list[int]:
        try:
            counts = self._kv.status()["health"]["databases"]
        except (RequestError, NotDone):     # exporting does not require the permission to read the status
            return []
        return [db for db in map(int, counts) if db >= first]


def _about(databases: list[int], text: str) -> list[str]:
    return [f"database{'s' * (len(databases) > 1)} {', '.join(map(str, databases))}: {text}"] if databases else []
