"""The same random requests go to a real etcd and to fastkv, whose nodes are killed and restarted.

Responses and watch events must be equal, apart from the differences in docs/etcd.md. To try other seeds, list them in
FASTKV_ETCD_SEEDS, separated by spaces.
"""

import json
import os
from collections import Counter
from contextlib import ExitStack, closing, suppress
from copy import copy
from http.client import HTTPConnection, IncompleteRead
from random import Random
from urllib.parse import urlsplit

import grpc
import pytest
from google.protobuf.json_format import MessageToDict

from fastkv.api.etcd import errors
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient, log_in
from tests.api.etcd.conftest import SETTINGS, running_etcd
from tests.api.etcd.kv_requests import NAMES, Requests
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import PASSWORD

SEEDS = [int(seed) for seed in os.environ.get("FASTKV_ETCD_SEEDS", "35").split()]
REQUESTS_PER_ROUND = 250
ON_DISK = {"history": {"bytes": 0}, "storage": {"checkpoint_age_s": 1}}
JSON_SHARE = 0.25
REVISION_ERRORS = {errors.COMPACTED.text, errors.FUTURE_REVISION.text}
STATE_ERRORS = {*REVISION_ERRORS, errors.KEY_NOT_FOUND.text, errors.LEASE_NOT_FOUND.text}


def as_dict(message):
    return MessageToDict(message, preserving_proto_field_name=True)


def normalized(response):
    """Remove what identifies the server or depends on time, and sort the lists that etcd does not order."""
    if "header" in response:
        assert all(response["header"].pop(name) for name in ("cluster_id", "member_id", "raft_term"))
    if "error" in response:     # etcd's own builds have this field, but not Debian's
        assert response.pop("error") == response["message"]
    if "grantedTTL" in response:
        assert 0 < int(response.pop("TTL")) <= int(response["grantedTTL"])
    for name in ("keys", "leases"):
        response.get(name, []).sort(key=str)
    return response


class Server:
    """An etcd or a fastkv node. Responses are dictionaries in the gateway's format, also those of gRPC."""

    def __init__(self, url, cleanup, token=None):
        self.client, self.token = cleanup.enter_context(EtcdClient(url)), token
        self._address, self._cleanup = urlsplit(url).netloc, cleanup

    def _metadata(self):
        return [("token", self.token)] if self.token else []

    def _post(self, method, request, cleanup):
        connection = cleanup.enter_context(closing(HTTPConnection(self._address, timeout=TIMEOUT_S)))
        headers = {"Authorization": self.token} if self.token else {}
        connection.request("POST", f"/v3/{METHODS[method].route}", json.dumps(as_dict(request)), headers)
        return cleanup.enter_context(connection.getresponse())

    def call(self, method, request, as_json=False):
        stub = self.client.stub(method)
        if METHODS[method].streams_requests:
            (response,) = stub(iter([request]), timeout=TIMEOUT_S, metadata=self._metadata())
            return normalized(as_dict(response))
        if as_json:
            with ExitStack() as cleanup:
                response = self._post(method, request, cleanup)
                return {**normalized(json.load(response)), "status": response.status}
        try:
            return normalized(as_dict(stub(request, timeout=TIMEOUT_S, metadata=self._metadata())))
        except grpc.RpcError as error:
            return {"code": error.code().value[0], "message": error.details()}

    def catch_up(self):
        self.client.call("KV/Range", self._metadata(), key=b"any")

    def enable_authentication(self):
        self.client.call("Auth/UserAdd", name="root", password=PASSWORD)
        self.client.call("Auth/RoleAdd", name="root")
        self.client.call("Auth/UserGrantRole", user="root", role="root")
        self.client.call("Auth/AuthEnable")
        self.token = log_in(self.client, "root")

    def watch(self, create, as_json):
        """Yield the responses of a new watch, until the server dies."""
        if as_json:
            lines = self._post("Watch/Watch", pb.WatchRequest(create_request=create), self._cleanup)
            with suppress(IncompleteRead, ConnectionResetError):
                yield from (normalized(json.loads(line)["result"]) for line in lines if line.endswith(b"\n"))
            return
        stream = self._cleanup.enter_context(WatchStream(self.client, self._metadata()))
        stream.send(create_request=create)
        try:
            yield from (normalized(as_dict(response)) for response in stream)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.UNAVAILABLE:
                raise


class Watcher:
    """One watch, which resumes on `choose_server()` if its server dies."""

    def __init__(self, choose_server, create, as_json):
        self._choose_server, self._create, self._as_json = choose_server, create, as_json
        self._server = choose_server()
        if create.start_revision:  # as in etcd, the header of such a watch may lag on a follower
            self._server.catch_up()
        self._responses = self._server.watch(create, as_json)
        self.created = self.next_response()
        self.start = create.start_revision or int(self.created["header"]["revision"]) + 1

    def next_response(self):
        return next(self._responses)

    def events_until(self, revision, live_servers):
        events, reached = [], self.start - 1
        while reached < revision:
            if (response := next(self._responses, None)) is None:
                assert self._server not in live_servers, "a running server has ended a watch"
                self._server, create = self._choose_server(), copy(self._create)
                create.start_revision = reached + 1
                self._responses = self._server.watch(create, self._as_json)
                assert self.next_response()["created"]
                continue
            assert response.get("watch_id") == self.created.get("watch_id"), response
            assert "events" in response, response
            events += response["events"]
            reached = int(events[-1]["kv"]["mod_revision"])
            assert reached <= int(response["header"]["revision"])
        return events


def operations(txn):
    for operation in (*txn.success, *txn.failure):
        yield operation
        yield from operations(operation.request_txn)


def is_stricter_by_design(txn, error):
    """Return whether fastkv may refuse a transaction with this error although etcd executes it."""
    steps = list(operations(txn))
    nested = [inner for step in steps for inner in operations(step.request_txn)]
    if error == errors.DUPLICATE_KEY.text:
        deletes = [step.request_delete_range for step in steps if step in nested]
        deletes += [step.request_delete_range for step in steps if step.request_delete_range.range_end == b"\0"]
        keys = [step.request_put.key for step in steps if step.HasField("request_put")]
        return any(contains(delete, key) for delete in deletes for key in keys)
    return error in REVISION_ERRORS and any(step.request_range.revision for step in nested)


def may_have_several_errors(method, request):
    """Return whether the request can fail for several reasons, of which the two stores may report different ones."""
    if method == "KV/Put":
        return request.lease and request.ignore_value
    steps = [(step.request_range, step.request_put) for step in operations(request)] if method == "KV/Txn" else []
    causes = [(read.revision, put.lease, put.ignore_value, put.ignore_lease) for read, put in steps]
    return sum(bool(cause) for each in causes for cause in each) > 1


def contains(request, key):
    if not request.range_end:
        return key == request.key
    return request.key <= key and (request.range_end == b"\0" or key < request.range_end)


class Comparison:
    def __init__(self, random, etcd, nodes):
        self.random, self.etcd, self.nodes = random, etcd, nodes
        self.requests = Requests(random, leases=(7, 8, (1 << 63) - 1))
        self.compacted = 0
        self.watches = []
        self.seen = Counter()

    def choose_node(self):
        return self.random.choice(list(self.nodes.values()))

    def send(self, method, request):
        """Send a request to both stores, and compare the responses."""
        node, as_json = self.choose_node(), self.requests.chance(JSON_SHARE)
        if getattr(request, "serializable", False) or getattr(request, "ID", None) == 0:
            node.catch_up()  # the node answers these from its own state
        ours = node.call(method, request, as_json)
        if method == "KV/Txn" and is_stricter_by_design(request, ours.get("message")):
            return
        theirs = self.etcd.call(method, request, as_json)
        self.seen[theirs.get("message", method)] += 1
        both_failed = {ours.get("message"), theirs.get("message")} <= STATE_ERRORS
        if not (both_failed and may_have_several_errors(method, request)):
            assert ours == theirs, f"{method} at revision {self.requests.revision}: {str(request)[:3000]}"
        if "header" in theirs:
            self.requests.revision = int(theirs["header"]["revision"])
            if method == "KV/Compact":
                self.compacted = request.revision

    def send_random(self):
        requests = self.requests
        weights = {
            ("KV/Range", requests.range): 25, ("KV/Put", requests.put): 22, ("KV/DeleteRange", requests.delete): 4,
            ("KV/Txn", self.txn): 40, ("KV/Compact", self.compaction): 2, ("Lease/LeaseGrant", requests.grant): 4,
            ("Lease/LeaseRevoke", requests.lease): 1, ("Lease/LeaseKeepAlive", requests.lease): 1,
            ("Lease/LeaseTimeToLive", requests.time_to_live): 2, ("Lease/LeaseLeases", pb.Empty): 1,
        }  # fmt: skip
        ((method, make),) = self.random.choices(list(weights), list(weights.values()))
        self.send(method, make())

    def txn(self):
        txn = self.requests.txn()
        for step in operations(txn):
            if step.request_range.revision < 0:  # etcd reports it as compacted, but only in a transaction
                step.request_range.revision = 0
        return txn

    def compaction(self):
        """Return a Compact that spares the open watches. Otherwise their events would depend on etcd's timing."""
        revision = self.requests.some_revision()
        if revision <= self.requests.revision:
            revision = min([revision, *(theirs.start - 1 for _, _, theirs in self.watches)])
        return pb.CompactionRequest(revision=revision if revision > 0 else 1 << 40, physical=self.requests.chance(0.5))

    def open_watch(self, create):
        as_json = self.requests.chance(JSON_SHARE)
        if create.start_revision == self.compacted > 0:  # there, etcd before 3.5.17 omits deletions
            create.start_revision += 1
        ours, theirs = Watcher(self.choose_node, create, as_json), Watcher(lambda: self.etcd, create, as_json)
        assert ours.created == theirs.created, create
        if theirs.created.get("canceled"):
            return
        if theirs.start < self.compacted:
            assert ours.next_response() == theirs.next_response(), create
        elif any(contains(create, key) for key in NAMES):
            self.watches.append((create, ours, theirs))

    def open_old_watches(self):
        for start in range(max(1, self.compacted - 1), self.compacted + 3):
            self.open_watch(pb.WatchCreateRequest(key=b"\0", range_end=b"\0", prev_kv=True, start_revision=start))

    def compare_refusals(self, token):
        """Compare the responses to a client with another token."""
        ours, theirs = copy(self.choose_node()), copy(self.etcd)
        ours.token = theirs.token = token
        requests = {
            "KV/Range": pb.RangeRequest(key=b"k"), "KV/Put": pb.PutRequest(key=b"k"),
            "KV/DeleteRange": pb.DeleteRangeRequest(key=b"k"),
            "KV/Txn": pb.TxnRequest(success=[{"request_put": {"key": b"k"}}]),
        }  # fmt: skip
        for as_json in (False, True):
            for method, request in requests.items():
                expected = theirs.call(method, request, as_json)
                assert ours.call(method, request, as_json) == expected, method
                self.seen[expected["message"]] += 1
            create = pb.WatchCreateRequest(key=b"k")
            assert next(ours.watch(create, as_json)) == next(theirs.watch(create, as_json))

    def compare_events(self):
        """Put and delete every key, so that each watch has a known last event, and compare all events up to it."""
        put_all = pb.TxnRequest(success=[{"request_put": {"key": key}} for key in NAMES])
        self.send("KV/Txn", put_all)
        while any(theirs.start > self.requests.revision for _, _, theirs in self.watches):
            self.send("KV/Txn", put_all)
        self.send("KV/DeleteRange", pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
        for create, ours, theirs in self.watches:
            last = self.requests.revision - (pb.FilterType.NODELETE in create.filters)
            expected = theirs.events_until(last, [self.etcd])
            assert ours.events_until(last, self.nodes.values()) == expected, create
            self.seen["events"] += len(expected)
        self.watches.clear()

    def run(self):
        for _ in range(REQUESTS_PER_ROUND):
            if self.requests.chance(0.04):
                self.open_watch(self.requests.watch())
            self.send_random()


@pytest.mark.needs("etcd")
@pytest.mark.parametrize("seed", SEEDS)
def test_random_requests_get_the_responses_of_etcd(seed, tmp_path):
    with (
        running_etcd(tmp_path) as etcd_url,
        TemporaryCluster(3, etcd=True, settings={**SETTINGS, **ON_DISK}) as cluster,
        ExitStack() as cleanup,
    ):
        nodes = {node: Server(node.etcd_url, cleanup) for node in cluster.nodes}
        comparison = Comparison(Random(seed), Server(etcd_url, cleanup), nodes)
        killed = None
        for _ in range(2):
            if killed:
                cluster.restart(killed)
                for node in cluster.nodes:      # so that only their files have the changes before the checkpoint
                    cluster.restart(node)
                    nodes[node] = Server(node.etcd_url, cleanup)
                    nodes[node].catch_up()
                comparison.open_old_watches()
            comparison.run()
            killed = cluster.kill_leader()
            del nodes[killed]
            cluster.leader()
            comparison.run()
            comparison.compare_events()
    expected = {"KV/Range", "KV/Put", "KV/DeleteRange", "KV/Txn", "Lease/LeaseGrant", "events", *STATE_ERRORS}
    assert expected <= set(+comparison.seen)


@pytest.mark.needs("etcd")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.long
def test_a_client_that_logs_in_once_gets_the_responses_of_etcd_across_a_restart(seed, tmp_path):
    with (
        running_etcd(tmp_path) as etcd_url,
        TemporaryCluster(etcd=True, settings={**SETTINGS, **ON_DISK}) as cluster,
        ExitStack() as cleanup,
    ):
        (node,) = cluster.nodes
        ours, theirs = Server(node.etcd_url, cleanup), Server(etcd_url, cleanup)
        ours.enable_authentication()
        theirs.enable_authentication()
        comparison = Comparison(Random(seed), theirs, {node: ours})
        comparison.run()
        cluster.restart(node)
        comparison.nodes[node] = Server(node.etcd_url, cleanup, ours.token)
        comparison.nodes[node].catch_up()
        comparison.open_old_watches()
        for token in (None, "unknown.1"):
            comparison.compare_refusals(token)
        comparison.run()
        comparison.compare_events()
    assert {"KV/Compact", "events", errors.USER_EMPTY.text, errors.INVALID_TOKEN.text} <= set(+comparison.seen)
