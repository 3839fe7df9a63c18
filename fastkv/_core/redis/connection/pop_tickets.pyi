from typing import final

from fastkv._core.buffer import WriteBuffer
from fastkv._core.frontend.replies import Outbox, Sink

POLL_S: float
DELIVERED_POLLS: int

@final
class TicketSets(WriteBuffer):
    def add(self, ticket: int) -> int: ...
    def add_set(self, group: int, mask: int) -> int: ...

@final
class PopTickets:
    holder: int
    is_held: bool
    first_new_group: int
    released: TicketSets
    returned: TicketSets
    cancelled: TicketSets
    def issue(self, is_old: bool = False) -> int: ...
    def end_group(self) -> None: ...

@final
class Releaser(Sink):
    in_flight: dict[int, bytes]
    has_failed: bool
    def __init__(self, outbox: Outbox, tickets: PopTickets) -> None: ...

@final
class Deliveries: ...
