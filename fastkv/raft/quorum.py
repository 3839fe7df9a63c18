"""Quorum arithmetic. A majority of n voters is n // 2 + 1.

In a joint configuration (thesis 4.3), a decision needs majorities of both the new and the old voters. `outgoing` lists
the old voters, and is empty at all other times.
"""

from collections.abc import Collection, Mapping
from typing import Final

WON: Final = 1
LOST: Final = -1
PENDING: Final = 0


def size(voters: Collection[str]) -> int:
    """Return the size of a majority."""
    return len(voters) // 2 + 1


def majority_value(values: list[int]) -> int:
    """Return the largest value that a majority has reached. For so few values, counting is faster than sorting."""
    best = 0
    for value in values:
        count = 0
        for other in values:
            if other >= value:
                count += 1
        if value > best and 2 * count > len(values):
            best = value
    return best


def reached(voters: tuple[str, ...], value_of: dict[str, int], outgoing: tuple[str, ...] = ()) -> int:
    """Return the largest value reached by a majority of `voters` and of `outgoing`. Missing values count as 0.

    For match indexes this is the index that a quorum stores; for acknowledged rounds, the confirmed round.
    """
    value = majority_value([value_of.get(voter, 0) for voter in voters])
    return min(value, reached(outgoing, value_of)) if outgoing else value


def tally(voters: Collection[str], votes: Mapping[str, bool], outgoing: Collection[str] = ()) -> int:
    """Return WON, LOST or PENDING. Each voter counts once in each configuration that contains it."""
    if outgoing:
        # LOST < PENDING < WON: winning requires both configurations, and losing either one is decisive.
        return min(tally(voters, votes), tally(outgoing, votes))
    granted = sum(1 for voter in voters if votes.get(voter) is True)
    refused = sum(1 for voter in voters if votes.get(voter) is False)
    if granted >= size(voters):
        return WON
    if refused > len(voters) - size(voters):
        return LOST
    return PENDING
