"""Continuous writers, for tests that change a cluster under load."""

import itertools
from contextlib import closing
from functools import partial
from typing import Any

import fastkv
from tests.e2e.background import Background


class Writers(Background):
    """Threads that each put increasing numbers under their own key, through the client library.

    The end of the block checks that no write has failed, and that each key has its last acknowledged number.
    """

    FIRST_WRITES = 20

    def __init__(self, endpoints: str, count: int = 8, **options: Any) -> None:
        super().__init__(*(partial(self._write, f"writer-{number}") for number in range(count)))
        self.acknowledged: dict[str, int] = {}
        self._client = fastkv.connect(endpoints, timeout=60, **options)

    def _write(self, key: str) -> None:
        for number in itertools.takewhile(lambda _: not self.ended.is_set(), itertools.count(1)):
            try:
                self._client.put(key, str(number))
            except fastkv.FastKVError as error:
                self.failures.append(f"{key} {number}: {error!r}")
                continue
            with self.lock:
                self.writes += 1
                self.acknowledged[key] = number

    def __exit__(self, *error: Any) -> None:
        super().__exit__(*error)
        with closing(self._client) as kv:
            if error[0] is None:
                assert not self.failures, self.failures
                stored = {key: int(kv.get(key).value or 0) for key in self.acknowledged}
                assert stored == self.acknowledged, f"{stored}, but the cluster acknowledged {self.acknowledged}"
