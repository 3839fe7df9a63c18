"""The reserve beyond `limits.connections` is bounded, and always takes a new connection."""

from fastkv.api.connection_limit import MAX_ADMINISTRATORS, MAX_NEW, RESERVE, ConnectionLimit


class Connection:
    def __init__(self, limit: ConnectionLimit) -> None:
        self.is_open = True
        limit.add(self)

    def abort(self) -> None:
        self.is_open = False


def test_each_part_of_the_reserve_replaces_its_least_recently_used_connection():
    limit = ConnectionLimit(1, "test")
    client, active, idle = Connection(limit), Connection(limit), []
    for _ in range(100):
        limit.protect(active)
        idle.append(Connection(limit))
        limit.protect(idle[-1])
    new = [Connection(limit) for _ in range(100)]
    still_open = [each for each in (client, active, *idle, *new) if each.is_open]
    assert still_open == [client, active, *idle[1 - MAX_ADMINISTRATORS :], *new[-MAX_NEW:]]
    assert (len(limit.reserve), limit.refused) == (RESERVE, 100 - MAX_NEW)
