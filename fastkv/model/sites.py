"""Sites and epochs (docs/architecture/sites.md).

The voters of a cluster are all in one *site*. Each forced promotion of another site starts an *epoch*, in which the log
continues from that site's copy. A term contains its epoch, so whatever records or sends a term also names the epoch.
"""

from typing import Final, NamedTuple

DEFAULT_SITE: Final = "default"
MAX_SITES: Final = 8
TERMS_PER_EPOCH: Final = 1_000_000_000
REVISION_BLOCK: Final = 1_000_000_000_000
"""A promotion skips at least this many revisions: more than a site that is only cut off can use in months."""


class Promotion(NamedTuple):
    """The start of an epoch."""

    site: str
    epoch: int
    revision: int
    """The old and the new log have the same changes at least up to this revision."""


def epoch_of(term: int) -> int:
    """Return the epoch of a term. It is 0 before the first promotion."""
    return term // TERMS_PER_EPOCH


def next_epoch(term: int, site_number: int) -> int:
    """Return the next epoch for a site. Two sites never start the same one, even if neither knows of the other."""
    return (epoch_of(term) // MAX_SITES + 1) * MAX_SITES + site_number


def first_revision(epoch: int, revision: int) -> int:
    """Return the revision with which an epoch starts, after `revision`."""
    return max(revision // REVISION_BLOCK + 2, 2 * epoch) * REVISION_BLOCK
