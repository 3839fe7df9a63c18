"""Decides which databases of an import's source are read, and where their keys go."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace

from fastkv.import_export.records import BadImportError, Entry, Refused


@dataclass(frozen=True, slots=True)
class DatabaseChoice:
    """The options --source-db and --db."""

    source: int | None = None
    """The only database to read, or None for all."""
    target: int | None = None
    """The database to write to, or None for each key's own."""
    may_be_empty: bool = False
    """Whether to accept a `source` that has no keys, which is otherwise taken for a mistake."""

    @property
    def only(self) -> int | None:
        """The only database that is written, or None if there may be several."""
        return self.source if self.target is None else self.target

    def check(self, databases: Collection[int]) -> None:
        """Raise BadImportError if the keys of these source databases would be merged, or none is selected."""
        listed = ", ".join(map(str, sorted(databases)))
        if self.source is None and self.target is not None and len(databases) > 1:
            raise BadImportError(
                f"the source has keys in databases {listed}, which would be merged in database {self.target}: "
                "select one with --source-db, or omit --db and unset FASTKV_DB to keep each key in its database"
            )
        if self.source is not None and databases and self.source not in databases and not self.may_be_empty:
            raise BadImportError(f"the source has no keys in database {self.source}: pass a --source-db of {listed}")

    def count(self, entries: Iterable[Entry | Refused]) -> int:
        """Return the number of selected entries. Raises as `check` does."""
        total, databases = 0, set()
        for entry in entries:
            total += self._selects(entry)
            if entry.db is not None:
                databases.add(entry.db)
        self.check(databases)
        return total

    def apply(self, entries: Iterable[Entry | Refused]) -> Iterator[Entry | Refused]:
        """Yield the selected entries, each with the database that it is written to."""
        for entry in filter(self._selects, entries):
            yield entry if self.target in (None, entry.db) else _moved(entry, self.target or 0)

    def _selects(self, entry: Entry | Refused) -> bool:
        return self.source is None or entry.db in (None, self.source)


def _moved(entry: Entry | Refused, db: int) -> Entry | Refused:
    """Return an entry for another database, whose key of that name has an unrelated history."""
    return replace(entry, db=db, lost="") if isinstance(entry, Entry) else replace(entry, db=db)
