"""The commands and rules of Java, Go and C# cluster clients lead them to the next primary of real nodes."""

import itertools
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import redis

from tests.framework.cluster import Node, eventually, paused
from tests.redis.clients.cluster_models import MODELS, WriteFailed
from tests.redis.cluster_port import HOST, leading_primary, serving

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

PATIENCE_S = 50
"""Shorter than the timers of 60 s on which Lettuce and go-redis fall back."""


class Application:
    """Writes numbered keys through a model, on a thread."""

    def __init__(self, name: str, seeds: Sequence[int], threads: Executor, stop: threading.Event, tuned: bool) -> None:
        self.name, self.model = name, MODELS[name](seeds, tuned=tuned)
        self.acknowledged: list[str] = []
        self.errors: set[str] = set()
        self.run = threads.submit(self._write_until, stop)

    def _write_until(self, stop: threading.Event) -> None:
        with closing(self.model):
            for key in (f"{self.name}:{number}" for number in itertools.count()):
                try:
                    assert self.model.write(f"SET {key} written") == "OK"
                    self.acknowledged.append(key)
                except WriteFailed as error:
                    self.errors.add(str(error))
                if stop.wait(0.05):
                    return


def wait_for_writes(applications: Sequence[Application]) -> None:
    for each, count in [(each, len(each.acknowledged) + 5) for each in applications]:
        eventually(
            lambda each=each, count=count: each.run.result() if each.run.done() else len(each.acknowledged) > count,
            within_s=PATIENCE_S, what=f"writes of {each.name}",
        )  # fmt: skip


@contextmanager
def writing(directory: Path, tuned: Sequence[str] = ()) -> Iterator[tuple[Node, list[Application]]]:
    """Yield the primary, which is also the leader and the first seed. Afterwards, check the acknowledged writes."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(MODELS)) as threads, serving(directory) as (cluster, ports):
        primary = leading_primary(cluster, ports)
        seeds = sorted(ports.values(), key=lambda port: port != ports[primary.node_id])
        try:
            applications = [Application(name, seeds, threads, stop, name in tuned) for name in MODELS]
            wait_for_writes(applications)
            yield primary, applications
        finally:
            stop.set()
        with redis.Redis(HOST, seeds[-1]) as client:
            for each in applications:
                each.run.result()
                assert client.exists(*each.acknowledged) == len(each.acknowledged), each.name


def test_clients_leave_a_killed_leader(tmp_path: Path) -> None:
    with writing(tmp_path, tuned=["go-redis"]) as (leader, applications):
        leader.kill()
        wait_for_writes(applications)


@pytest.mark.long
def test_a_graceful_stop_fails_no_write_with_default_settings(tmp_path: Path) -> None:
    with writing(tmp_path) as (leader, applications):
        assert leader.stop() == 0
        wait_for_writes(applications)
        assert {each.name: each.errors for each in applications if each.errors} == {}


@pytest.mark.long
def test_clients_leave_a_frozen_leader(tmp_path: Path) -> None:
    with writing(tmp_path, tuned=["go-redis", "Lettuce"]) as (leader, applications), paused(leader):
        wait_for_writes(applications)
