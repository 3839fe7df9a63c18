"""Everything in the replicated state that lasts for a duration of cluster time.

A step of that time would shorten all of it, so a new kind of TTL belongs here. An absolute deadline, such as that of an
API token, does not: it is the more exact, the closer cluster time is to the wall clock.
"""

from fastkv._core.redis.internal_commands.renew_logins import last_expiry_ms
from fastkv._core.state.apply import Table


class Deadlines:
    """The deadlines of a table's keys, leases, hash fields and logins."""

    def __init__(self, table: Table) -> None:
        self._table = table

    @property
    def earliest_ms(self) -> int | None:
        """A time before which no key, lease or field expires; None if none ever does."""
        kinds = self._table.leases.earliest_ms, self._table.first_timer_ms
        return min((deadline_ms for deadline_ms in kinds if deadline_ms is not None), default=None)

    def any_pending(self, now_ms: int) -> bool:
        """Return whether a forward step of the time from `now_ms` could end anything early."""
        if self._table.leases.earliest_ms is None:      # otherwise, the answer needs no read of the store
            self._table.find_first_timer()
        if self.earliest_ms is not None:
            return True
        return last_expiry_ms(self._table.logins.values()) > now_ms
