"""The Lease, Lock and Election services. Tests that take `server` also run against a real etcd."""

import queue
import struct
from types import SimpleNamespace

import grpc
import pytest

from fastkv._core.codes import Status
from fastkv.api.etcd.retries import Requests
from fastkv.api.etcd.schema import pb
from fastkv.service.requests.results import Failure
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient, etcd_client
from tests.framework.clients import binary_client
from tests.framework.cluster import eventually
from tests.framework.security import running_secure_cluster

pytestmark = pytest.mark.e2e

NOT_FOUND = "etcdserver: requested lease not found"


@pytest.fixture(params=["fastkv", pytest.param("etcd", marks=pytest.mark.needs("etcd"))])
def server(request):
    if request.param == "fastkv":
        yield request.getfixturevalue("etcd")
    else:
        with EtcdClient(request.getfixturevalue("real_etcd_url")) as client:
            yield client


def grant(client, ttl=600):
    return client.call("Lease/LeaseGrant", TTL=ttl).ID


def error_of(function, *arguments, **fields):
    with pytest.raises(grpc.RpcError) as raised:
        function(*arguments, **fields)
    return raised.value.code().name, raised.value.details()


def keep_alive(client, lease_ids):
    responses = client.stub("Lease/LeaseKeepAlive")((pb.LeaseID(ID=each) for each in lease_ids), timeout=TIMEOUT_S)
    return [(response.ID, response.TTL) for response in responses]


def keys_of(client, lease):
    return list(client.call("Lease/LeaseTimeToLive", ID=lease, keys=True).keys)


def join(client, name, lease):
    """Start a Lock call, and return its future once it is in the queue."""
    waiter = client.stub("Lock/Lock").future(pb.LockRequest(name=name, lease=lease), timeout=TIMEOUT_S)
    eventually(lambda: keys_of(client, lease) or None, within_s=TIMEOUT_S, what="the waiter's key")
    return waiter


def wait_until_left(client, lease):
    eventually(lambda: not keys_of(client, lease) or None, within_s=TIMEOUT_S, what="the waiter to leave")


def test_the_life_of_a_lease(server):
    chosen = (1 << 63) - 1
    granted = server.call("Lease/LeaseGrant", TTL=600, ID=chosen)
    assert [chosen, 600] == [granted.ID, granted.TTL]
    exists = error_of(server.call, "Lease/LeaseGrant", TTL=5, ID=chosen)
    assert exists == ("FAILED_PRECONDITION", "etcdserver: lease already exists")
    key = server.call("Lock/Lock", name=b"life", lease=chosen).key
    shown = server.call("Lease/LeaseTimeToLive", ID=chosen)
    assert (shown.grantedTTL, list(shown.keys), keys_of(server, chosen)) == (600, [], [key])
    assert 0 < shown.TTL <= 600
    assert chosen in [lease.ID for lease in server.call("Lease/LeaseLeases").leases]

    assert server.call("Lease/LeaseRevoke", ID=chosen).header.revision > granted.header.revision
    for missing in (chosen, 0, -1):
        assert server.call("Lease/LeaseTimeToLive", ID=missing, keys=True).TTL == -1
        assert error_of(server.call, "Lease/LeaseRevoke", ID=missing) == ("NOT_FOUND", NOT_FOUND)


def test_the_limits_of_a_ttl(server):
    assert {server.call("Lease/LeaseGrant", TTL=ttl).TTL for ttl in (-5, 0, 1)} in ({2}, {3})
    assert server.call("Lease/LeaseGrant", TTL=9_000_000_000).TTL >= 100 * 365 * 86400
    too_large = error_of(server.call, "Lease/LeaseGrant", TTL=9_000_000_001)
    assert too_large == ("OUT_OF_RANGE", "etcdserver: too large lease TTL")


def test_keep_alives_are_answered_in_order_before_the_stream_ends(server):
    expected = [(grant(server, 600), 600), (0, 0), (grant(server, 700), 700), (1 << 50, 0), (-1, 0)] * 100
    assert keep_alive(server, [lease for lease, _ in expected]) == expected
    assert keep_alive(server, []) == []


def test_a_list_of_several_chunks_is_complete(cluster, etcd):
    calls = [etcd.stub("Lease/LeaseGrant").future(pb.LeaseGrantRequest(TTL=600)) for _ in range(2100)]
    granted = {call.result(TIMEOUT_S).ID for call in calls}
    assert len(granted) == 2100
    assert granted <= {lease.ID for lease in etcd.call("Lease/LeaseLeases").leases}
    with cluster.connect() as kv:
        for _ in range(2):      # the first reply leaves the connection intact
            assert granted <= {lease.lease_id for lease in kv.leases().leases}


def test_a_lock_passes_in_order_of_arrival_and_skips_cancelled_waiters(server):
    last, cancelled, second, first = (grant(server) for _ in range(4))
    held = server.call("Lock/Lock", name=b"order", lease=first)
    assert held.key == b"order/%x" % first
    assert server.call("Lock/Lock", name=b"order", lease=first).key == held.key
    waiters = [join(server, b"order", lease) for lease in (second, cancelled, last)]
    waiters[1].cancel()
    wait_until_left(server, cancelled)
    for waiter, lease in ((waiters[0], second), (waiters[2], last)):
        released = server.call("Lock/Unlock", key=held.key).header.revision
        held = waiter.result()
        assert held.key == b"order/%x" % lease
        assert held.header.revision >= released


def test_a_lock_needs_an_existing_lease_or_gets_one(server):
    assert error_of(server.call, "Lock/Lock", name=b"default", lease=1 << 50) == ("UNKNOWN", NOT_FOUND)
    lease = int(server.call("Lock/Lock", name=b"default").key.partition(b"/")[2], 16)
    assert server.call("Lease/LeaseTimeToLive", ID=lease).grantedTTL == 60


def test_a_waiter_fails_when_its_lease_ends_and_leaves_when_it_disconnects(cluster, etcd):
    holder, revoked, disconnected = (grant(etcd) for _ in range(3))
    etcd.call("Lock/Lock", name=b"leave", lease=holder)
    waiter = join(etcd, b"leave", revoked)
    etcd.call("Lease/LeaseRevoke", ID=revoked)
    assert error_of(waiter.result) == ("UNKNOWN", "mutex: session is expired")
    with EtcdClient(cluster.leader().etcd_url) as other:
        waiter = join(other, b"leave", disconnected)
    wait_until_left(etcd, disconnected)


def test_an_abandoned_call_does_not_remove_the_key_of_its_retry(cluster, etcd):
    holder, lease, later = (grant(etcd) for _ in range(3))
    held = etcd.call("Lock/Lock", name=b"retry", lease=holder)
    abandoned = join(etcd, b"retry", lease)
    retry = join(etcd, b"retry", lease)
    key = b"retry/%x" % lease
    with cluster.connect() as native:
        eventually(lambda: native.get(key).version == 2 or None, within_s=TIMEOUT_S, what="the retry")
    abandoned.cancel()
    join(etcd, b"retry", later).cancel()
    wait_until_left(etcd, later)        # the earlier cancellation was handled first
    etcd.call("Lock/Unlock", key=held.key)
    assert retry.result().key == key


def test_an_election(server):
    name, first, second = b"election", grant(server), grant(server)
    assert error_of(server.call, "Election/Leader", name=name) == ("UNKNOWN", "election: no leader")
    observed = server.stub("Election/Observe")(pb.LeaderRequest(name=name), timeout=TIMEOUT_S)
    leader = server.call("Election/Campaign", name=name, lease=first, value=b"a").leader
    assert (leader.name, leader.key, leader.lease) == (name, b"election/%x" % first, first)
    assert next(observed).kv.value == b"a"
    rival = server.stub("Election/Campaign").future(pb.CampaignRequest(name=name, lease=second, value=b"c"))
    server.call("Election/Proclaim", leader=leader, value=b"b")
    current = server.call("Election/Leader", name=name).kv
    assert (current.value, current.create_revision, current.version, current.lease) == (b"b", leader.rev, 2, first)
    assert next(observed).kv == current

    server.call("Election/Resign", leader=leader)
    assert rival.result(TIMEOUT_S).leader.lease == second
    assert next(observed).kv.value == b"c"
    observed.cancel()
    assert error_of(server.call, "Election/Proclaim", leader=leader) == ("UNKNOWN", "election: not leader")
    server.call("Election/Resign", leader=leader)
    for method in ("Election/Proclaim", "Election/Resign"):
        assert error_of(server.call, method) == ("UNKNOWN", '"leader" field must be provided')


@pytest.mark.anyio
@pytest.mark.parametrize("status", [Status.PERMISSION_DENIED, Status.CORRUPT_STATE, Status.SESSION_EXPIRED])
async def test_a_rejected_retry_does_not_hide_an_unknown_outcome(status):
    results = iter([Failure(Status.OUTCOME_UNKNOWN), Failure(status)])
    config = SimpleNamespace(raft=SimpleNamespace(election_timeout_ms=60_000))
    service = SimpleNamespace(kv=None, config=config, request_time=lambda: 0, applied_index=0)
    call = SimpleNamespace(caller=None, requires_leader=False, is_finished=False)
    result = await Requests(SimpleNamespace(service=service), call).once(lambda done, once: done(next(results)))
    assert result.status == Status.OUTCOME_UNKNOWN


def test_streams_and_waiters_outlive_the_leader():
    with TemporaryCluster(3, etcd=True) as cluster:
        old = cluster.leader()
        with EtcdClient(next(node for node in cluster.nodes if node != old).etcd_url) as client:
            holder, lease = grant(client), grant(client)
            held = client.call("Lock/Lock", name=b"lock", lease=holder)
            waiter = join(client, b"lock", lease)
            renewals = queue.SimpleQueue()
            responses = client.stub("Lease/LeaseKeepAlive")(iter(renewals.get, None), timeout=TIMEOUT_S)
            renewals.put(pb.LeaseID(ID=holder))
            assert next(responses).TTL == 600

            cluster.kill(old)
            renewals.put(pb.LeaseID(ID=holder))
            renewals.put(None)
            assert [response.TTL for response in responses] == [600]
            released = client.call("Lock/Unlock", key=held.key).header.revision
            assert waiter.result().header.revision >= released


@pytest.mark.long
def test_every_api_lists_many_leases_over_tls(tmp_path):
    ids = list(range(1, 70_001))
    with running_secure_cluster(tmp_path, 1, auth=False, etcd=True, in_process=True) as (node,):
        record = struct.pack("<QQ", 600_000, 1 << 50)
        node.call(lambda: node.runtime.node.leases.load((b"L" + each.to_bytes(8), record) for each in ids))
        with etcd_client(node) as client, binary_client(node) as kv:
            assert [lease.ID for lease in client.call("Lease/LeaseLeases").leases] == ids
            assert [lease.lease_id for lease in kv.leases().leases] == ids
        assert [each["lease"] for each in node.request("GET", "/lease")[1]["leases"]] == ids
