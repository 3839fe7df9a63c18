"""Coverage marks, with which a test of a race shows that it has reached a rare branch (tests/README.md).

Only tests read the counts, so a mark cannot change what the code does. A mark costs nothing unless its branch is taken.
"""

from collections import Counter

COUNTS: Counter[str] = Counter()


def mark(name: str) -> None:
    """Count a visit of a rare branch. `name` must be a literal, which bounds the memory and lets grep find the test."""
    COUNTS[name] += 1
