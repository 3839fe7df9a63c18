from collections.abc import Mapping
from typing import Literal

KINDS: tuple[str, ...]
DISTRIBUTIONS: tuple[str, ...]

class Workload:
    """The operations and keys of a load. It is stateful: use a new instance for each run.

    `mix` gives the share of each kind of operation; the shares need not add up to 1:

    * `get`, and `put` of one of the `keys` existing keys;
    * `insert` of the next new key;
    * `scan` of 1 to 100 items, starting at a key;
    * `modify`: a get and then a put of the same key, counted as one operation;
    * `transact`: a transaction that puts three keys.

    A key is `key-` and a number, `key_bytes` long in total. `distribution` is `uniform`, `zipfian` (a few keys are far
    more popular) or `latest` (newer keys are more popular). Every value has `value_bytes` bytes, and is unique if that
    is at least 8. `consistency` is the value used on the wire.

    Raises ValueError for invalid parameters.
    """

    def __init__(
        self,
        mix: Mapping[str, float],
        *,
        distribution: Literal["uniform", "zipfian", "latest"] = "uniform",
        keys: int = 100_000,
        key_bytes: int = 16,
        value_bytes: int = 128,
        consistency: int = 0,
        seed: int = 1,
        db: int = 0,
    ) -> None: ...
    @property
    def db(self) -> int: ...
    def sample(self) -> tuple[str, int, bytes]: ...
