"""The service rejects a database beyond the limit, even if an API has not checked it."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fastkv._core.codes import PRIVATE_DB, Consistency, Status
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.key_value import KeyValueService
from fastkv.service.requests.results import Failure
from fastkv.wire.requests import Range, Watch
from tests.framework.in_process import running_node

STALE = int(Consistency.STALE_READ)
REQUESTS: dict[str, Callable[[KeyValueService, int, Any], object]] = {
    "range": lambda kv, db, done: kv.range(UNRESTRICTED, Range(consistency=STALE, db=db), done),
    "watch": lambda kv, db, done: kv.watch(UNRESTRICTED, Watch(b"", b"", db=db), done, lambda: 0),
    "lease": lambda kv, db, done: kv.lease(UNRESTRICTED, 1, done, db),
}


@pytest.mark.parametrize("db", [16, PRIVATE_DB])
def test_a_database_beyond_the_limit_is_rejected(tmp_path: Path, db: int) -> None:
    results: list[Failure] = []
    with running_node(tmp_path) as node:
        node.call(lambda: [request(node.runtime.service.kv, db, results.append) for request in REQUESTS.values()])
        node.until(lambda: len(results) == len(REQUESTS))
    assert {result.status for result in results} == {Status.INVALID_DATABASE}
