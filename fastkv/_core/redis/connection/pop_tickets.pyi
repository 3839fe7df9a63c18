from typing import final

from fastkv._core.buffer import WriteBuffer

POLL_S: float
DELIVERED_POLLS: int

@final
class TicketSets(WriteBuffer):
    def add(self, ticket: int) -> int: ...

@final
class PopTickets:
    holder: int
    first_new_group: int
    released: TicketSets
    returned: TicketSets
    cancelled: TicketSets
    def issue(self, is_old: bool = False) -> int: ...

@final
class Deliveries: ...
