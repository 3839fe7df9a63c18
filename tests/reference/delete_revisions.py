"""Reference implementation of `fastkv._core.state.changes.delete_revisions`: when keys were last deleted."""

import struct
from functools import lru_cache

from tests.reference.digest import digest_bytes, digest_numbers

GROUPS = 4096
RUN = 128
OF_DELETIONS = 8


def group_of(key: bytes, db: int = 0) -> int:
    return digest_bytes(key, OF_DELETIONS + 256 * db) % GROUPS


@lru_cache(maxsize=2 * GROUPS)
def digest_of(group: int, revision: int) -> int:
    return digest_numbers(group, revision, 0, 0, OF_DELETIONS)


@lru_cache(maxsize=GROUPS)
def digest_of_run(first: int, revisions: tuple[int, ...]) -> int:
    """Sum the digests of consecutive groups. Tests compare the state after each entry, which changes few of them."""
    return sum(digest_of(group, revision) for group, revision in enumerate(revisions, first))


class DeleteRevisions:
    """The revision of the last deletion in each group of keys. Tracking starts with the first lookup."""

    def __init__(self) -> None:
        self.revisions: list[int] = []
        self.enabled = False

    def last(self, db: int, key: bytes, revision: int) -> int:
        self.enabled = True
        return self.revisions[group_of(key, db)] if self.revisions else revision

    def commit(self, deleted: list[tuple[int, bytes]], revision: int) -> None:
        if self.enabled:
            self.revisions = self.revisions or [revision] * GROUPS
            for db, key in deleted:
                self.revisions[group_of(key, db)] = revision

    def digest(self) -> int:
        return sum(digest_of_run(at, tuple(self.revisions[at : at + RUN])) for at in range(0, len(self.revisions), RUN))

    def records(self) -> dict[bytes, bytes]:
        return {b"D": struct.pack(f"<{GROUPS}Q", *self.revisions)} if self.revisions else {}
