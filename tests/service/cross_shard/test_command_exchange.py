"""What the sender of a batch concludes from a lost response."""

import asyncio
from itertools import count
from unittest import mock

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.errors import OutcomeUnknown, Unavailable
from fastkv.service.cross_shard.command_exchange import Exchange
from fastkv.wire.forwarded_commands import BatchResponse, Mode, Position, Rest


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("responses", "expected"),
    [([], Status.NO_LEADER), ([BatchResponse(Position(1, 5), Rest.NOT_STARTED)], Status.OUTCOME_UNKNOWN)],
)
def test_only_an_attempt_with_a_term_may_have_been_executed(responses, expected):
    results = [*responses, OutcomeUnknown("no response"), Unavailable("no node")]
    shard = mock.Mock(send_commands=mock.AsyncMock(side_effect=results))
    batch, sink = CommandBatch(), CallbackSink(Outbox(), print)
    batch.add(sink, sink.expect(lambda *result: None), [[b"incr", b"key"]])
    batch.close()
    exchange = Exchange(lambda: shard, 1, count(1), mock.Mock(), timeout_s=60)
    assert asyncio.run(exchange.execute(batch, Mode.WRITES, lambda: None)) == expected
