"""The compiled decoders of KV requests, against the `protobuf` package."""

from random import Random

import pytest
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from fastkv._core.grpc.kv_requests import InvalidRequest, Method, Problem, Translator
from fastkv._core.log.txn_codec import MAX_LEVELS
from fastkv.api.etcd.schema import pb
from tests.api.etcd.kv_requests import Requests

TYPES = {"put": Method.PUT_OP, "delete": Method.DELETE_OP, "txn": Method.TXN_OP}
UNKNOWN_FIELDS = bytes.fromhex("f80105 f9010102030405060708 fa0102ffff fb01 f80101 fc01 fd0101020304")
"""Field 31 as a varint, 8 bytes, a string, a group and 4 bytes."""


def translate(method, message, memory_bytes=1 << 30):
    try:
        return Translator().translated(method, message, memory_bytes)
    except InvalidRequest as invalid:
        return invalid.args[0]


def damage(random, message):
    at = random.randrange(len(message) + 1)
    noise = random.randbytes(1)
    return random.choice(
        (message[:at], message[:at] + noise + message[at + 1 :], message[:at] + noise + message[at:], message * 2)
    )


def embedded(message, numbers):
    fields = UnknownFieldSet(pb.Empty.FromString(message))
    return [each for each in fields if each.wire_type == 2 and each.field_number in numbers]


def repeats_a_oneof(txn):
    """Return whether an operation has several requests. `protobuf` merges them; fastkv refuses them."""
    for operation in embedded(txn, (2, 3)):
        requests = embedded(operation.data, (1, 2, 3, 4))
        if len(requests) > 1 or any(repeats_a_oneof(each.data) for each in requests if each.field_number == 4):
            return True
    return False


@pytest.mark.parametrize("name", TYPES)
def test_damaged_requests_mean_what_protobuf_decodes(name):
    random, method = Random(35), TYPES[name]
    requests = Requests(random)
    requests.value = lambda: random.choice((b"", b"x"))  # so that most damage hits the structure
    accepted = rejected = 0
    for _ in range(3000):
        request = getattr(requests, name)()
        message = damage(random, request.SerializeToString())
        try:
            request.ParseFromString(message)
        except DecodeError:
            rejected += 1
            assert isinstance(translate(method, message), int), message
        else:
            if name == "txn" and repeats_a_oneof(message):
                assert isinstance(translate(method, message), int), message
                continue
            accepted += 1
            request.DiscardUnknownFields()
            assert translate(method, message) == translate(method, request.SerializeToString()), message
    assert min(accepted, rejected) > 300


@pytest.mark.parametrize("name", TYPES)
def test_unknown_fields_are_skipped(name):
    requests = Requests(Random(36))
    for _ in range(100):
        message = getattr(requests, name)().SerializeToString()
        assert translate(TYPES[name], UNKNOWN_FIELDS + message + UNKNOWN_FIELDS) == translate(TYPES[name], message)


def field(number, contents):
    return bytes([number << 3 | 2]) + pb.PutRequest(key=contents).SerializeToString()[1:]


def test_an_operation_cannot_hide_a_request_from_validation():
    unchecked = pb.TxnRequest(success=[{"request_put": {"key": b"k"}}] * 1000).SerializeToString()
    sorting = pb.TxnRequest(success=[{"request_range": {"key": b"k", "sort_target": "MOD"}}]).SerializeToString()
    message = field(2, field(4, unchecked) + field(4, sorting))
    assert len(pb.TxnRequest.FromString(message).success[0].request_txn.success) == 1001
    assert translate(Method.TXN_OP, message) == Problem.MALFORMED


def test_nesting_is_bounded():
    message = pb.TxnRequest(compare=[pb.Compare(key=b"k")]).SerializeToString()
    for depth in range(1, 2000):
        assert (translate(Method.TXN_OP, message) == Problem.TOO_COMPLEX) == (depth > MAX_LEVELS)
        message = field(2, field(4, message))
    assert translate(Method.PUT_OP, b"\x0b" * 100_000 + b"\x0c" * 100_000) == Problem.MALFORMED


def test_the_number_of_steps_follows_the_memory():
    txn = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))] * 40)
    for _ in range(2):
        txn = pb.TxnRequest(success=[pb.RequestOp(request_txn=txn)] * 40)
    message = txn.SerializeToString()
    memory_bytes = 256 * (40 + 40**2 + 40**3)
    assert isinstance(translate(Method.TXN_OP, message, memory_bytes), tuple)
    assert translate(Method.TXN_OP, message, memory_bytes - 1) == Problem.TOO_MANY_OPERATIONS
