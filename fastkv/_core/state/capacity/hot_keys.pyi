from typing import final

@final
class KeyCounter:
    @property
    def counts(self) -> dict[bytes, int]: ...
    @property
    def total(self) -> int: ...
