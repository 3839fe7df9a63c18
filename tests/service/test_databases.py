"""The service rejects a database beyond the limit, even if an API has not checked it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from fastkv._core.codes import PRIVATE_DB, Consistency, Status
from fastkv.config import NodeConfig
from fastkv.service.key_value import KeyValueService
from fastkv.service.node_service import NodeService
from fastkv.service.principal import UNRESTRICTED
from fastkv.service.results import Failure
from fastkv.wire.requests import Range, Watch
from tests.node.conftest import Bench

STALE = int(Consistency.STALE_READ)
REQUESTS: dict[str, Callable[[KeyValueService, int, Any], object]] = {
    "range": lambda kv, db, done: kv.range(UNRESTRICTED, Range(consistency=STALE, db=db), done),
    "watch": lambda kv, db, done: kv.watch(UNRESTRICTED, Watch(b"", b"", db=db), done, lambda: 0),
    "lease": lambda kv, db, done: kv.lease(UNRESTRICTED, 1, done, db),
}


@pytest.mark.parametrize("db", [16, PRIVATE_DB])
@pytest.mark.parametrize("name", REQUESTS)
def test_a_database_beyond_the_limit_is_rejected(name: str, db: int) -> None:
    bench = Bench(("node-1",), protocol_version=7)
    bench.lead()
    results: list[object] = []
    REQUESTS[name](NodeService(NodeConfig(), bench.node, lambda: b"", dict, dict).kv, db, results.append)
    bench.node.pump()
    assert [result.status if isinstance(result, Failure) else result for result in results] == [Status.INVALID_DATABASE]
