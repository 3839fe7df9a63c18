"""The client interface that recipes depend on, and the layout of their keys."""

from typing import Protocol

from fastkv.client.marshalling import text_bytes
from fastkv.client.results import Duration, Text
from fastkv.client.scan import Scan
from fastkv.client.transaction import Transaction
from fastkv.client.watch import Watch


class RecipeClient(Protocol):
    """The methods of `AsyncClient` that recipes use."""

    async def commit(self, transaction: Transaction, *, timeout: float | None = None) -> Transaction:  # noqa: ASYNC109
        """Commit a transaction."""

    def watch(self, key: Text | None = None, *, prefix: Text | None = None, after: int | None = None) -> Watch:
        """Watch a key or a prefix."""

    def scan(self, prefix: Text | None = None) -> Scan:
        """Scan the keys with a prefix."""

    async def grant(self, ttl: Duration, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Grant a lease."""

    async def keep_alive(self, lease: int, *, timeout: float | None = None) -> float:  # noqa: ASYNC109
        """Renew a lease."""

    async def revoke(self, lease: int, *, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Revoke a lease and delete its keys."""


def recipe_prefix(recipe: str, name: Text) -> bytes:
    """Return the key prefix of a recipe. The name is escaped and ends with `#`, so that prefixes never overlap."""
    quoted = text_bytes(name, "a name").replace(b"%", b"%25").replace(b"#", b"%23")
    if not quoted:
        raise ValueError(f"the {recipe} name must not be empty")
    return b"fastkv/%s/%s#" % (recipe.encode(), quoted)
