"""Every etcd method answers boundary values in its request's fields, over gRPC and through the JSON gateway."""

import json
import random

import grpc
import pytest
from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor as Field

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.config import Limits
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.gateway import fetch
from tests.seeds import seeds

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd boundaries")]

LEASE = 7
PLAUSIBLE_BYTES = [b"a", b"a", b"a/7", b"b", b"z", b"\0"]
EXTREME_BYTES = [
    b"", b"", b"\xff", b"\xff" * 3, b"\0\0", b"x" * 70_000,
    *(letter * (MAX_KEY_BYTES + more) for letter in (b"k", b"\xff") for more in (-2, -1, 0, 1)),
]  # fmt: skip
EXTREME_INTEGERS = [-1, 2**31, 2**32, 9_000_000_000, 2**53, 2**62, 2**63 - 2, 2**63 - 1, -(2**63), 1 - 2**63]
EXTREME_JSON = [None, True, -1, 2**64, 1.5, "", "=", "9" * 5000, "\ud800", [], [None], [[]], {}]
WAITING = {"Watch/Watch", "Lock/Lock", "Election/Campaign", "Election/Observe", "Health/Watch"}
"""Methods that need not end. Their calls are abandoned after WAIT_S."""
WAIT_S = 0.3
BATCH = 25
FAILURES = {grpc.StatusCode.INTERNAL, grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DATA_LOSS}


def scalar(rng, field):
    is_extreme = rng.random() < 0.3
    if field.type == Field.TYPE_BYTES:
        if is_extreme and field.name == "value" and rng.random() < 0.05:
            return bytes(Limits().value_bytes + 1)
        return rng.choice(EXTREME_BYTES if is_extreme else PLAUSIBLE_BYTES)
    if field.type == Field.TYPE_STRING:
        return rng.choice(["", "root", "\0", "\U0010ffff", "x" * 70_000])
    if field.type == Field.TYPE_BOOL:
        return rng.random() < 0.5
    if field.type == Field.TYPE_ENUM:
        count = len(field.enum_type.values)
        return rng.choice([-1, count, 2**31 - 1, -(2**31)]) if is_extreme else rng.randrange(count)
    number = rng.choice(EXTREME_INTEGERS if is_extreme else [0, 1, 2, LEASE, LEASE])
    return number % 2**64 if field.type == Field.TYPE_UINT64 else number


def filled(rng, message, depth=0):
    """Set some of a message's fields, and return it."""
    message.SetInParent()
    fields = [field for field in message.DESCRIPTOR.fields if field.containing_oneof is None]
    fields = [field for field in fields if rng.random() < (0.9 if field.number == 1 or field.name == "key" else 0.4)]
    fields += [rng.choice(oneof.fields) for oneof in message.DESCRIPTOR.oneofs if rng.random() < 0.95]
    for field in fields:
        value = getattr(message, field.name)
        if hasattr(value, "extend"):
            for _ in range(rng.choice([1, 1, 2, 3]) if depth < 4 else 0):
                if field.message_type is None:
                    value.append(scalar(rng, field))
                else:
                    filled(rng, value.add(), depth + 1)
        elif field.message_type is None:
            setattr(message, field.name, scalar(rng, field))
        else:
            filled(rng, value, depth + 1)
    return message


@pytest.fixture
def etcd(node):
    with EtcdClient(node.etcd_url) as client:
        if client.call("Lease/LeaseTimeToLive", ID=LEASE).TTL < 0:
            client.call("Lease/LeaseGrant", ID=LEASE, TTL=1000)
        client.call("KV/DeleteRange", key=b"\0", range_end=b"\0")
        for key in PLAUSIBLE_BYTES:
            client.call("KV/Put", key=key, value=b"v")
        yield client


def start(etcd, name, messages):
    method, stub = METHODS[name], etcd.stub(name)
    sent = iter(messages) if method.streams_requests else messages[0]
    return (stub if method.streams_responses else stub.future)(sent, timeout=WAIT_S if name in WAITING else TIMEOUT_S)


def status_of(name, call):
    try:
        list(call) if METHODS[name].streams_responses else call.result()
    except grpc.RpcError as error:
        return error.code(), error.details()
    return grpc.StatusCode.OK, ""


@pytest.mark.parametrize("seed", seeds(2, quick=1))
@pytest.mark.parametrize("name", METHODS)
def test_grpc(etcd, name, seed):
    rng, method = random.Random(f"{name} {seed}"), METHODS[name]
    has_fields = bool(method.request.DESCRIPTOR.fields)
    failures = FAILURES if name in WAITING else {*FAILURES, grpc.StatusCode.DEADLINE_EXCEEDED}
    for _ in range(12 if seed and has_fields else 1):
        streams = [
            [filled(rng, method.request()) for _ in range(4 if method.streams_requests else 1)]
            for _ in range(BATCH if has_fields else 1)
        ]
        for messages, call in [(messages, start(etcd, name, messages)) for messages in streams]:
            code, text = status_of(name, call)
            assert code not in failures, (text, [str(message)[:600] for message in messages])
    assert etcd.call("KV/Put", key=b"after").header.revision


def with_extreme_value(rng, document):
    """Return a JSON document with one value replaced."""
    if isinstance(document, dict | list) and document and rng.random() < 0.9:
        at = rng.choice(list(document) if isinstance(document, dict) else range(len(document)))
        document[at] = with_extreme_value(rng, document[at])
        return document
    return rng.choice(EXTREME_JSON)


@pytest.mark.usefixtures("etcd")
@pytest.mark.parametrize("seed", seeds(2, quick=1))
def test_gateway(node, seed):
    rng = random.Random(seed)
    for name, method in METHODS.items():
        if not method.route or name in WAITING or not method.request.DESCRIPTOR.fields:
            continue
        for _ in range(200 if seed else 10):
            document = json_format.MessageToDict(filled(rng, method.request()))
            body = json.dumps(with_extreme_value(rng, document) if rng.random() < 0.5 else document)
            status, answer = fetch(node.etcd_url, f"/v3/{method.route}", body)
            code = 0 if status == 200 else json.loads(answer)["code"]
            assert code not in {each.value[0] for each in FAILURES}, (name, body[:600], answer)


@pytest.mark.parametrize("key", [b"", b"k" * (MAX_KEY_BYTES + 1), b"k" * 70_000], ids=["empty", "long", "longer"])
@pytest.mark.parametrize("name", ["Lock/Unlock", "Election/Proclaim", "Election/Resign"])
def test_an_invalid_key_of_a_lock_is_an_invalid_argument(etcd, name, key):
    fields = {"key": key} if name == "Lock/Unlock" else {"leader": pb.LeaderKey(key=key, lease=LEASE)}
    with pytest.raises(grpc.RpcError) as raised:
        etcd.call(name, **fields)
    assert raised.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    assert (raised.value.details() == errors.EMPTY_KEY.text) == (not key)


@pytest.mark.parametrize("name", ["Lock/Lock", "Election/Campaign"])
def test_a_name_must_leave_space_for_the_lease_id(etcd, name):
    with pytest.raises(grpc.RpcError) as raised:
        etcd.call(name, name=b"k" * (MAX_KEY_BYTES - 1), lease=LEASE)
    assert raised.value.code() == grpc.StatusCode.INVALID_ARGUMENT


def test_a_lone_surrogate_is_not_a_valid_enum_value(node):
    status, answer = fetch(node.etcd_url, "/v3/kv/range", {"key": "YQ==", "sort_order": "\ud800"})
    assert status == 400
    assert b"invalid sort_order: expected one of NONE" in answer
