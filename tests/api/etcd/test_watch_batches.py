"""How much of a Watch stream's work runs in one iteration of the event loop."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

from fastkv.api.etcd.schema import pb
from fastkv.api.etcd.watch import WatchStream


def test_the_loop_runs_between_progress_requests_because_each_visits_all_watches():
    shared, call = Mock(queued_bytes=0), Mock(is_finished=False)
    shared.context.endpoint.has_leader = False
    shared.context.endpoint.ingress.table.revision = 5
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
