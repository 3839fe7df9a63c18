from collections.abc import Sequence
from typing import final

from fastkv._core.loadgen.generator import _Generator
from fastkv._core.loadgen.workload import Workload

class RedisWorkload(Workload):
    """A workload encoded as Redis commands. Raises ValueError for scans and lease reads, which Redis lacks."""

    @property
    def stale(self) -> bool | None: ...

@final
class CommandWorkload(RedisWorkload):
    """Encoded Redis commands, which are sent in turn. None of them may reply with an array.

    One operation is `pipeline` commands, and with `waits` also `WAIT 1 0`. It fails with its first error, counts as
    missing after a null reply, and as UNCERTAIN if WAIT returns less than 1.

    A zero byte and eleven digits are a placeholder. It becomes twelve digits: a random number below the given one, or
    for 0 the number of the command, counted from `first`. With eleven nines, it becomes twelve random bytes.
    Raises ValueError for invalid parameters.
    """

    def __init__(
        self, commands: Sequence[bytes], *, pipeline: int = 1, waits: bool = False, first: int = 0, seed: int = 1
    ) -> None: ...

@final
class RedisGenerator(_Generator):
    """One run of a `RedisWorkload`, for `generator.drive`. Errors are counted by their Redis error codes."""
