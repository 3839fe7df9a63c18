"""What recipes need of a client, and where they keep their keys."""

from __future__ import annotations

from typing import Protocol

from fastkv.client.marshalling import text_bytes
from fastkv.client.results import Text
from fastkv.client.scan import Scan
from fastkv.client.transaction import Transaction
from fastkv.client.watch import Watch


class RecipeClient(Protocol):
    """The calls of `AsyncClient` that recipes are made of."""

    async def commit(self, transaction: Transaction, *, timeout: float | None = None) -> Transaction:  # noqa: ASYNC109
        """Carry out a transaction."""

    def watch(self, key: Text | None = None, *, prefix: Text | None = None, after: int | None = None) -> Watch:
        """The changes of a key or of keys with a prefix."""

    def scan(self, prefix: Text | None = None) -> Scan:
        """The items whose keys begin with a prefix."""

    async def grant(self, ttl: float, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Grant a lease."""

    async def keep_alive(self, lease: int, *, timeout: float | None = None) -> float:  # noqa: ASYNC109
        """Let a lease begin anew."""

    async def revoke(self, lease: int, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """End a lease, and its keys."""


def recipe_prefix(recipe: str, name: Text) -> bytes:
    """What the keys of a recipe begin with. No name's keys are among those of another: a `#` ends it."""
    quoted = text_bytes(name, "a name").replace(b"%", b"%25").replace(b"#", b"%23")
    if not quoted:
        raise ValueError(f"the {recipe} name must not be empty")
    return b"fastkv/%s/%s#" % (recipe.encode(), quoted)
