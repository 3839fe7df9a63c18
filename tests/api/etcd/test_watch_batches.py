"""How much of a Watch stream's work runs in one iteration of the event loop."""

import asyncio
from unittest.mock import Mock

from fastkv.api.etcd import watch
from fastkv.api.etcd.schema import pb
from fastkv.api.etcd.watch import EtcdWatch, WatchStream
from tests.api.etcd import watch_stream
from tests.api.etcd.client import etcd_client
from tests.framework.cluster import running_cluster


def test_the_loop_runs_between_progress_requests_because_each_visits_all_watches():
    shared, call = Mock(queued_bytes=0), Mock(is_finished=False)
    shared.context.endpoint.has_leader = False
    shared.context.service.table.revision = 5
    shared.context.header = lambda revision: pb.ResponseHeader(revision=revision)

    async def count_responses_per_iteration():
        stream, counts = WatchStream(shared, call), []
        for _ in range(20):
            stream.enqueue(pb.WatchRequest(progress_request={}))
        for _ in range(100):
            await asyncio.sleep(0)
            counts.append(call.send.call_count - sum(counts))
        return counts

    counts = asyncio.run(count_responses_per_iteration())
    assert (max(counts), sum(counts), shared.queued_bytes) == (1, 20, 0)


def test_a_tick_visits_only_some_of_the_watches_that_want_progress(tmp_path, monkeypatch):
    visits, notified = [], []
    tick = WatchStream.tick
    monkeypatch.setattr("fastkv.server.builder.WATCH_PROGRESS_MS", 20)
    monkeypatch.setattr(watch, "TICK_S", 0.02)
    monkeypatch.setattr(watch, "PROGRESS_PER_TICK", 4)
    monkeypatch.setattr(WatchStream, "tick", lambda stream: visits.append(tick(stream)) or visits[-1])
    monkeypatch.setattr(EtcdWatch, "on_notification", lambda one, *_: notified.append(one.id))
    with (
        running_cluster(tmp_path, 1, etcd=True, in_process=True) as (node,),
        etcd_client(node) as client,
        watch_stream.WatchStream(client) as stream,
    ):
        for number in range(100):
            stream.send(create_request={"key": b"%d" % number, "range_end": b"a", "progress_notify": number >= 90})
        progress = (response.watch_id for response in stream if not response.created)
        assert {next(progress) for _ in range(60)} == set(range(90, 100))
        assert max(visits) == 4
        assert notified == list(range(100))     # only when they started
