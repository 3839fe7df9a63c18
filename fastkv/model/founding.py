"""The identity of a cluster, which its name is not: nodes that bootstrap twice under one name create two clusters."""

from typing import NamedTuple


class Founding(NamedTuple):
    """What a cluster's first leader records in the membership (docs/adr/0169)."""

    id: int
    """A random number."""
    bootstrapped_ms: int = 0
    """When the cluster started with empty disks; 0 if it was restored, or is older than protocol version 12."""
    absent: tuple[str, ...] = ()
    """The initial members without which it started, until they are removed."""
