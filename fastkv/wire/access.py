"""The response to a change of users, roles or tokens."""

from collections.abc import Mapping
from typing import Any

UNREACHED_FIELDS = ("unreached", "unreached_sites")
"""The names of the shards, and of the sites, that lack the change."""


def describe_unreached(response: Mapping[str, Any]) -> str:
    """Return which shards and sites lack a change that is done, and what follows; empty if none does."""
    texts = []
    if shards := response.get("unreached"):
        texts.append(
            f"these shards: {', '.join(shards)}. They keep the old access until they reach another shard; see "
            "`fastkv shard status`"
        )
    if sites := response.get("unreached_sites"):
        texts.append(
            f"these sites: {', '.join(sites)}. They keep the old access, even if they are promoted, until they reach "
            "this site; see `fastkv site status`"
        )
    return "the change is done, but has not reached " + ". Nor has it reached ".join(texts) if texts else ""
