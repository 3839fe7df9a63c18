"""Range calls on a node that the test drives: permissions, expiry, cancellation and shared memory."""

from __future__ import annotations

import asyncio
import functools
from dataclasses import replace

from fastkv._core.frontend.acl import Grants
from fastkv._core.grpc.call import Call, Code, Endpoint, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.ranges import serve_range
from fastkv.api.etcd.schema import pb
from fastkv.config import NodeConfig
from fastkv.kv import range_reads
from fastkv.service.node_service import NodeService
from fastkv.service.principal import UNRESTRICTED, Caller
from tests.node.conftest import Bench
from tests.node.single import NEWEST, put, settled_alone


def in_loop(test):
    @functools.wraps(test)
    def run(**fixtures):
        asyncio.run(test(**fixtures))

    return run


class RecordedCall(Call):
    """A call whose client reads nothing until `unsent` is reset."""

    response = status = None
    unsent = 0

    def write_message(self, message):
        self.response, self.unsent = pb.RangeResponse.FromString(message), len(message)
        return 0

    def write_status(self, code, text):
        self.status = code, text
        return 0

    def unsent_bytes(self):
        return self.unsent


class Ranges:
    def __init__(self, bench, **limits):
        config = NodeConfig()
        config = replace(config, limits=replace(config.limits, **limits))
        endpoint = Endpoint(bench.node.ingress, bench.node.outbox, errors.error_of, message_limit_bytes=1 << 20)
        self.bench = bench
        self.context = Context(NodeService(config, bench.node, lambda: b"", dict, dict), None, endpoint)

    def start(self, caller=UNRESTRICTED, key=b"\0", range_end=b"\0", **fields):
        call = RecordedCall(self.context.endpoint, Handler())
        call.admit(caller, None)
        serve_range(self.context, call, pb.RangeRequest(key=key, range_end=range_end, **fields))
        return call

    async def finish(self, call):
        async with asyncio.timeout(60):
            while not call.is_finished:
                self.bench.node.pump()
                await asyncio.sleep(0)
        return call


def filled(count, **limits):
    bench = Bench(("node-1",))
    bench.lead()
    for number in range(count):
        bench.put(b"%05d" % number, bytes(100))
        if number % 20 == 0 or number == count - 1:
            bench.node.pump()
            bench.sync()
    return Ranges(bench, **limits)


@in_loop
async def test_the_whole_range_must_be_readable():
    ranges, grants = filled(3), Grants("reader")
    grants.replace([(b"0", b"1")], [])
    reader = Caller("reader", grants)
    assert (await ranges.finish(ranges.start(reader, b"0", b"1"))).response.count == 3
    for fields in [{}, {"count_only": True}, {"serializable": True}, {"key": b"1", "range_end": b"", "revision": 1}]:
        assert (await ranges.finish(ranges.start(reader, **fields))).status == errors.PERMISSION_DENIED
    waiting = ranges.start(reader, b"0", b"1")
    grants.replace([], [])
    assert (await ranges.finish(waiting)).status == errors.PERMISSION_DENIED


@in_loop
async def test_a_read_waits_until_an_expired_key_is_deleted():
    bench = settled_alone(NEWEST)
    put(bench, 100)
    bench.ticks(1)
    bench.sync()
    ranges = Ranges(bench)
    assert (await ranges.finish(ranges.start())).response.count == 1
    bench.clock_ns += 101_000_000
    call = ranges.start(count_only=True)
    stale = await ranges.finish(ranges.start(serializable=True))       # by now, the first call would have ended too
    assert stale.response.count == 1
    for _ in range(3):
        bench.ticks(1)
        bench.sync()
    assert bench.machine.key_count == 0
    assert (await ranges.finish(call)).response.count == 0


@in_loop
async def test_unread_responses_count_against_the_memory_of_all_calls():
    ranges = filled(1000, etcd_range_bytes=128 << 10)
    first, second, third = [await ranges.finish(ranges.start()) for _ in range(3)]
    assert first.response.count == second.response.count == 1000
    assert third.status[0] == Code.RESOURCE_EXHAUSTED
    assert "concurrent range reads" in third.status[1]
    assert (await ranges.finish(ranges.start(limit=1))).response.count == 1000
    first.unsent = 0
    assert (await ranges.finish(ranges.start())).response.count == 1000


@in_loop
async def test_a_cancelled_call_stops_reading(monkeypatch):
    ranges, reads = filled(100), []
    read = range_reads.RangeReader.read

    def read_and_cancel(reader, *arguments):
        reads.append(reader.position)
        call.abandon()
        return read(reader, *arguments)

    monkeypatch.setattr(range_reads, "CHUNK_KEYS", 5)
    monkeypatch.setattr(range_reads.RangeReader, "read", read_and_cancel)
    call = ranges.start()
    await ranges.finish(call)
    assert len(reads) == 1
    assert ranges.bench.machine.ranges.history_margin_bytes == 0


@in_loop
async def test_a_stopping_node_fails_its_reads():
    ranges = filled(3)
    call = ranges.start(serializable=True)
    ranges.bench.node.stop()
    await asyncio.sleep(0)
    assert call.status == errors.STOPPED
