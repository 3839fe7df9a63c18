"""Range calls on the loop of an in-process node: permissions, expiry, cancellation and shared memory."""

import asyncio
import functools

import pytest

import fastkv
from fastkv._core.frontend.acl import Grants
from fastkv._core.grpc.call import Call, Code, Endpoint, Handler
from fastkv.api.etcd import errors, range_queue
from fastkv.api.etcd.context import Context, state_bytes
from fastkv.api.etcd.ranges import serve_range
from fastkv.api.etcd.schema import pb
from fastkv.chaos.local.polling import until
from fastkv.kv import range_reads
from fastkv.service.access.principal import UNRESTRICTED, Caller
from tests.framework.in_process import running_node


def in_loop(test):
    @functools.wraps(test)
    def run(**fixtures):
        fixtures["ranges"].node.wait(test(**fixtures))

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
    def __init__(self, node):
        self.node, member = node, node.runtime.node
        endpoint = Endpoint(member.ingress, member.outbox, errors.error_of, message_limit_bytes=1 << 20)
        self.context = Context(node.runtime.service, None, endpoint, endpoint.ingress)

    def start(self, caller=UNRESTRICTED, key=b"\0", range_end=b"\0", **fields):
        call = RecordedCall(self.context.endpoint, Handler())
        call.admit(caller, None)
        serve_range(self.context, call, pb.RangeRequest(key=key, range_end=range_end, **fields))
        return call

    async def finish(self, call):
        await until(lambda: call.is_finished)
        return call


@pytest.fixture
def ranges(tmp_path):
    with running_node(tmp_path, limits={"etcd_range_bytes": 128 << 10}) as node, fastkv.connect(node.endpoint) as kv:
        kv.put_many({b"%05d" % number: bytes(100) for number in range(1000)}, timeout=60)
        kv.put("00000", bytes(100), ttl=3600, timeout=60)
        yield node.call(lambda: Ranges(node))


@in_loop
async def test_the_whole_range_must_be_readable(ranges):
    grants = Grants("reader")
    grants.replace([(b"0", b"1")], [])
    reader = Caller("reader", grants)
    assert (await ranges.finish(ranges.start(reader, b"0", b"1"))).response.count == 1000
    for fields in [{}, {"count_only": True}, {"serializable": True}, {"key": b"1", "range_end": b"", "revision": 1}]:
        assert (await ranges.finish(ranges.start(reader, **fields))).status == errors.PERMISSION_DENIED
    waiting = ranges.start(reader, b"0", b"1")
    grants.replace([], [])
    assert (await ranges.finish(waiting)).status == errors.PERMISSION_DENIED


@in_loop
async def test_a_read_waits_until_an_expired_key_is_deleted(ranges):
    with ranges.node.commits_held():
        ranges.node.pass_time(3601)
        call = ranges.start(count_only=True)
        stale = await ranges.finish(ranges.start(serializable=True))       # the first call would have ended too
        assert (stale.response.count, call.is_finished) == (1000, False)
    assert (await ranges.finish(call)).response.count == 999


@in_loop
async def test_unread_responses_count_against_the_memory_of_all_calls(ranges):
    first, second, third = [await ranges.finish(ranges.start()) for _ in range(3)]
    assert first.response.count == second.response.count == 1000
    assert third.status[0] == Code.RESOURCE_EXHAUSTED
    assert "concurrent range reads" in third.status[1]
    assert (await ranges.finish(ranges.start(limit=1))).response.count == 1000
    first.unsent = 0
    assert (await ranges.finish(ranges.start())).response.count == 1000


@in_loop
async def test_a_cancelled_call_stops_reading(ranges, monkeypatch):
    reads = []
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
    assert ranges.node.runtime.machine.ranges.history_margin_bytes == 0


@in_loop
async def test_a_stopping_node_fails_its_reads(ranges):
    call = ranges.start(serializable=True)
    ranges.node.runtime.node.stop()
    await asyncio.sleep(0)
    assert call.status == errors.STOPPED


@in_loop
async def test_further_calls_wait_for_the_running_ones(ranges, monkeypatch):
    monkeypatch.setattr(range_queue, "MAX_RUNNING", 2)
    calls = [ranges.start(serializable=True, limit=1) for _ in range(6)]
    assert [call.state is not None for call in calls] == [False] * 2 + [True] * 4
    assert state_bytes(calls[-1]) > 0
    calls.pop(3).abandon()
    assert [(await ranges.finish(call)).response.count for call in calls] == [1000] * 5
