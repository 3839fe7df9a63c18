"""`fastkv bench` leaves the keys of applications alone."""

from pathlib import Path

import pytest

from fastkv.client import connect
from fastkv.loadgen import runner
from tests.cli.in_process import run
from tests.framework.cluster import running_cluster


@pytest.mark.e2e
def test_no_stored_key_is_overwritten_or_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_cluster(tmp_path, 1, in_process=True) as (node,), connect(node.endpoint) as kv:
        command, measure = ("bench", "--keys", "1", "--count", "10", "--endpoints", node.endpoint), runner.run
        kv.put("key-000000000000", "mine")
        result = run(*command)
        assert (result.exit_code, "--replace" in result.stderr, kv.get("key-000000000000").text) == (1, True, "mine")
        assert run(*command, "--workload", "reads").exit_code == 0

        def write_meanwhile(*arguments, **options):
            kv.put("key-7", "created during the run")
            return measure(*arguments, **options)

        monkeypatch.setattr(runner, "run", write_meanwhile)
        assert run(*command, "--replace").exit_code == 0
        assert kv.get("key-7").exists
