"""The limit on the number of leases in a cluster."""

from __future__ import annotations

import pytest

from fastkv._core.codes import MAX_LEASES, LeaseOp, Status
from fastkv._core.state.apply import Table
from tests.core.tables import apply, batch_of
from tests.core.transactions import lease


@pytest.mark.long
@pytest.mark.sample
def test_one_lease_too_many_is_refused() -> None:
    table, grant = Table({}.get), lease(LeaseOp.GRANT, ttl_ms=1000)
    batch = batch_of([grant] * 1000)
    done = 0
    while done < MAX_LEASES - 1:
        done += table.apply(batch, 0, min(1000, MAX_LEASES - 1 - done), done + 1)
    statuses = [int.from_bytes(apply(table, [grant], done + more)[:2], "little") for more in (1, 2)]
    assert statuses == [Status.OK, Status.TOO_MANY_LEASES]
