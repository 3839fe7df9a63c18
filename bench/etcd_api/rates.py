"""Puts and linearizable gets per second, with h2load. It sends one body, so all calls of a load use one key."""

from bench.compare import h2load
from bench.compare.etcd import GRPC_HEADERS
from bench.compare.grpc import field, framed
from bench.compare.loads import Load
from bench.compare.system import BenchmarkError
from bench.etcd_api.stores import VALUE, Store

KEY = b"key-000000000000"


def calls_per_second(store: Store, load: Load, seconds: float) -> float:
    """Return the rate of successful calls. Raises BenchmarkError if there are none.

    h2load also counts failed calls, because gRPC reports errors with HTTP status 200. A put therefore counts only if
    the revision advanced for it, and a get only if the bytes of its response arrived.
    """
    method, message = ("Range", field(1, KEY)) if load.reads else ("Put", field(1, KEY) + field(2, VALUE))
    body = store.directory / "body"
    body.write_bytes(framed(message))
    with store.connect() as client:
        before = client.call("KV/Range", key=KEY)
        if [item.value for item in before.kvs] != [VALUE]:
            raise BenchmarkError(f"{store.name} does not have the key to read")
        url = f"{store.leader_url()}/etcdserverpb.KV/{method}"
        result = h2load.run(url, load, seconds, body=body, headers=GRPC_HEADERS)
        if load.reads:
            verified = result.body_bytes // len(framed(before.SerializeToString()))
        else:
            verified = client.call("KV/Range", key=KEY).header.revision - before.header.revision
    succeeded: int = min(result.succeeded, verified)
    if not succeeded:
        raise BenchmarkError(f"no call of {load} succeeded on {store.name}")
    return result.throughput * succeeded / result.succeeded
