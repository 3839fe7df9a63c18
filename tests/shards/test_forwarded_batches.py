"""The frames in which nodes forward Redis commands, from a client that sends whatever it likes."""

import struct
from contextlib import closing
from itertools import count

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.wire.forwarded_commands import BatchResponse, ForwardedBatch, Mode, Rest
from tests.framework.clients import PASSWORD, Login, raw_client
from tests.framework.security import add_user
from tests.shards.deployment import LOW

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("three shards")]

ATTEMPTS = count(1)
GUEST = Login("guest", PASSWORD)


@pytest.fixture
def shard(shards):
    return shards.clusters[0]


def requests(*lines, **options):
    """Encode commands as a node does for a user with all permissions."""
    batch, sink = CommandBatch(), CallbackSink(Outbox(), print)
    for line in lines:
        batch.add(sink, 0, [line.encode().split()], **options)
    return batch.data


def send(node, message, user=None):
    """Return the response, and the status and the body of each of its replies."""
    with closing(raw_client(node, user)) as client:
        answer = client.ask(Opcode.SHARD, message.encode())
    assert answer.code == Status.OK, answer
    response, replies, at = BatchResponse.decode(answer.body), [], 0
    while at < len(response.body):
        _, status, _, nbytes = struct.unpack_from("<IHBI", response.body, at)
        at += 11 + nbytes
        replies.append((status, response.body[at - nbytes : at]))
    return response, replies


def attempt(shard, data):
    position = send(shard.leader(), ForwardedBatch(Mode.READS, requests("ping")))[0].position
    return ForwardedBatch(Mode.WRITES, data, 7, next(ATTEMPTS), position=position)


def test_a_repeated_attempt_has_the_same_replies_on_every_node_and_in_later_terms(shard):
    message = attempt(shard, requests(f"incr {LOW}", f"incr {LOW}"))
    expected = send(shard.followers()[0], message)[1]
    assert expected == [(Status.OK, b":1\r\n"), (Status.OK, b":2\r\n")]
    message.is_repeated = True
    assert [send(node, message)[1] for node in shard] == [expected] * 3
    shard.transfer_leadership(shard.followers()[0])
    assert [send(node, message)[1] for node in shard] == [expected] * 3
    assert send(shard.leader(), attempt(shard, requests(f"incr {LOW}")))[1] == [(Status.OK, b":3\r\n")]


def test_an_attempt_is_never_executed_in_another_term(shard):
    message = attempt(shard, requests(f"incr {LOW}"))
    shard.transfer_leadership(shard.followers()[0])
    assert send(shard.leader(), message)[0].rest is Rest.NOT_STARTED
    message.is_repeated = True
    assert send(shard.leader(), message)[0].rest is Rest.REFUSED
    assert send(shard.leader(), ForwardedBatch(Mode.READS, requests(f"exists {LOW}")))[1] == [(Status.OK, b":0\r\n")]


@pytest.mark.parametrize("first", ["leader", "follower"])
def test_an_attempt_without_effects_is_refused_when_it_is_repeated(shard, first):
    """Its reply is not in the log, so the sender needs a new attempt."""
    message = attempt(shard, requests(f"del {LOW}"))
    assert send(shard.leader() if first == "leader" else shard.followers()[0], message)[1] == [(Status.OK, b":0\r\n")]
    message.is_repeated = True
    assert [send(node, message)[0].rest for node in shard] == [Rest.REFUSED] * 3


def test_a_user_gets_only_its_own_permissions_and_replies(shard):
    add_user(shard, "guest", password=PASSWORD, read=[f"{LOW}mine*"], write=[f"{LOW}mine*"])
    node, message = shard.leader(), attempt(shard, requests(f"set {LOW} secret", f"getset {LOW} other"))
    assert send(node, message)[1][1] == (Status.OK, b"$6\r\nsecret\r\n")
    message.is_repeated = True
    assert [status for status, _ in send(node, message, GUEST)[1]] == [Status.PERMISSION_DENIED] * 2
    watching = attempt(shard, requests(f"set {LOW}mine 1", watches=[(0, LOW.encode(), 0)]))
    assert send(node, watching, GUEST)[1][0][0] == Status.PERMISSION_DENIED


@pytest.mark.parametrize("line", ["flush:direct 0 1 flushdb", "pops:recover 12345678 x", "pop:return a b c", "get"])
def test_the_commands_of_nodes_are_refused(shard, line):
    assert send(shard.leader(), attempt(shard, requests(line)))[1][0][0] == Status.UNSUPPORTED


@pytest.mark.parametrize("watch", [(0, LOW.encode() + b"k" * 100_000, 0), (255, b"k", 0)], ids=["long", "private"])
def test_an_impossible_watch_fails_its_transaction(shard, watch):
    ((status, reply),) = send(shard.leader(), attempt(shard, requests(f"incr {LOW}", watches=[watch])))[1]
    assert status in (Status.KEY_TOO_LARGE, Status.INVALID_DATABASE)
    assert reply.startswith(b"-ERR ")


def test_a_reused_number_and_invalid_frames_harm_no_node(shard):
    message = attempt(shard, requests(f"incr {LOW}", f"incr {LOW}"))
    send(shard.leader(), message)
    message.requests, message.is_repeated = requests(f"incr {LOW}"), True
    assert send(shard.leader(), message)[1] == []
    with closing(raw_client(shard.leader())) as client:
        for body in message.encode()[:20], message.encode()[:-3], ForwardedBatch(Mode.READS, b"").encode():
            assert client.ask(Opcode.SHARD, body).code == Status.INVALID_REQUEST
    assert send(shard.leader(), attempt(shard, requests(f"incr {LOW}")))[1] == [(Status.OK, b":3\r\n")]
