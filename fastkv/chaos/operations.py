"""An operation in a history: its client, request, times and outcome.

There are six kinds of single-key operations:

| f      | input                    | `outcome`; `revision`                                                       |
|--------|--------------------------|-----------------------------------------------------------------------------|
| get    |                          | the value; the revision that wrote it. If the key is missing: None; 0       |
| put    | value                    | True; the new revision                                                      |
| cas    | expected revision, value | True; the new revision. On a mismatch: False; the key's revision, or 0      |
| del    |                          | True; the new revision. If the key is missing: False; 0                     |
| incr   | amount                   | the sum; the new revision                                                   |
| expire | value                    | none: from the call on, the key may disappear if it has that value          |

History files contain no *expire*, but two more kinds: *ttl*, a put with a TTL, and *txn*, which reads and writes
several keys. `decompose` converts both to single-key operations.

incr treats a missing key as 0. The sum is stored as decimal text, which is what a get returns.
"""

from dataclasses import dataclass
from typing import Final

FUNCTIONS: Final = ("get", "put", "cas", "del", "incr", "ttl", "txn")
"""The kinds of operations in a history file."""
WRITES: Final = frozenset({"put", "cas", "del", "incr"})

FOREVER: Final = 1 << 62
"""The return time of an open operation, which may take effect at any time after its call, or never."""
UNSEEN: Final = -1
"""A revision that no client observed."""


@dataclass(slots=True)
class Operation:
    """One call and its response. Times are increasing numbers; history files use monotonic nanoseconds.

    An operation is *open* (`returned` is FOREVER) if there was no response or the response was "outcome unknown".
    """

    client: str
    key: str
    f: str
    called: int
    returned: int
    argument: str | int | None = None
    """The value that put or cas writes, or the amount that incr adds."""
    expected: int = 0
    """The revision that a cas expects. 0 means that the key must not exist."""
    outcome: str | int | bool | None = None
    revision: int = UNSEEN
    node: str | None = None
    """The node that responded if known, otherwise the node that the request was sent to."""
    term: int | None = None
    """The term of the response, if it reports one."""
    op_id: int = 0
    failed: bool = False
    """Whether the operation was definitely not executed and never will be."""

    @property
    def open(self) -> bool:
        """Whether the outcome is unknown."""
        return self.returned == FOREVER
