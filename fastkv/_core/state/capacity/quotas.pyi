from enum import IntEnum
from typing import final

from fastkv._core.state.capacity.usage import Usage

CLUSTER: int
MAX_QUOTA_BYTES: int
POLICY_NAMES: tuple[str, ...]

class Policy(IntEnum):
    NOEVICTION = 0
    VOLATILE_TTL = 1
    VOLATILE_LRU = 2
    VOLATILE_RANDOM = 3
    ALLKEYS_LRU = 4
    ALLKEYS_RANDOM = 5

def decode_quotas(value: bytes | None) -> dict[int, tuple[int, int]]: ...
def encode_quotas(settings: dict[int, tuple[int, int]]) -> bytes | None: ...

@final
class Quotas:
    any_limit: bool
    def load(self, usage: Usage, value: bytes | None) -> None: ...
    @property
    def needs_eviction(self) -> bool: ...
    @property
    def settings(self) -> dict[int, tuple[int, str]]: ...
    @property
    def full_scopes(self) -> list[int]: ...
    @property
    def evictable_by_db(self) -> dict[int, int]: ...
    @property
    def evicted_by_db(self) -> dict[int, int]: ...
