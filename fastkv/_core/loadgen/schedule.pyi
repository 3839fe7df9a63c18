from typing import final

@final
class Schedule:
    """An average of `rate` requests per second, on `links` connections with `depth` slots each.

    The times start at `start_ns` on the monotonic clock and are determined by `seed`. Raises ValueError unless the rate
    is positive.
    """

    def __new__(cls, rate: float, links: int, depth: int, seed: int, start_ns: int) -> Schedule: ...
    @property
    def due_ns(self) -> int: ...
    def due_times(self, count: int) -> list[int]: ...
