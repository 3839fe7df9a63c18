"""The gRPC transport."""

import grpc
import pytest

from fastkv.api.etcd.schema import pb
from tests.api.etcd.client import TIMEOUT_S

pytestmark = pytest.mark.e2e


def test_concurrent_calls_share_a_connection(etcd):
    check = etcd.stub("Health/Check")
    calls = [check.future(pb.HealthCheckRequest(), timeout=TIMEOUT_S) for _ in range(500)]
    assert {call.result().status for call in calls} == {pb.ServingStatus.SERVING}


@pytest.mark.parametrize(
    ("path", "message", "code"),
    [
        ("/no.Such/Method", b"", grpc.StatusCode.UNIMPLEMENTED),
        ("/grpc.health.v1.Health/Check", b"\xff", grpc.StatusCode.INTERNAL),
        ("/grpc.health.v1.Health/Check", bytes(17 << 20), grpc.StatusCode.INVALID_ARGUMENT),
    ],
    ids=["unknown method", "malformed", "too large"],
)
def test_a_bad_call_fails_and_the_connection_stays_usable(etcd, path, message, code):
    with pytest.raises(grpc.RpcError) as raised:
        etcd.channel.unary_unary(path)(message, timeout=TIMEOUT_S)
    assert raised.value.code() == code
    assert etcd.call("Health/Check").status == pb.ServingStatus.SERVING
