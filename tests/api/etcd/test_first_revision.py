"""An empty store with an etcd port is at revision 1, and etcd's calls wait for that."""

import json
from types import SimpleNamespace
from urllib.request import urlopen

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import Outbox
from fastkv._core.grpc.call import Call, Endpoint, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.first_revision import FirstRevision
from fastkv.api.etcd.schema import METHODS
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.results import Failure
from tests.core.serving_table import Node
from tests.framework.cluster import eventually


@pytest.mark.e2e
def test_three_nodes_advance_the_revision_once(cluster):
    def revisions():
        return {json.load(urlopen(f"{node.http_url}/health"))["revision"] for node in cluster.nodes}

    eventually(lambda: revisions() == {1}, within_s=60, what="revision 1 on all nodes")


class Recorder(Handler):
    """Records each message with the revision at which it was dispatched."""

    def __init__(self):
        self.streams_requests, self.seen = True, []

    def on_message(self, call, message):
        self.seen.append((message, call.endpoint.ingress.table.revision))
        call.on_half_close = lambda: self.seen.append("end")


class RecordedCall(Call):
    status = None

    def write_status(self, code, text):
        self.status = code, text
        return 0


@pytest.mark.anyio
async def test_calls_other_than_health_wait_for_the_first_revision():
    node, proposals, health, handler = Node(), [], Recorder(), Recorder()
    endpoint = Endpoint(node.ingress, Outbox(), errors.error_of, message_limit_bytes=100)
    endpoint.handlers[METHODS["Health/Check"].path.encode()] = health
    kv = SimpleNamespace(advance_revision=lambda _, done: proposals.append(done), confirm=lambda done: done(None))
    first_revision = FirstRevision(kv, node.ingress.table, endpoint)
    first_revision.start()

    def call(handler, *messages):
        call = RecordedCall(endpoint, handler)
        call.admit(UNRESTRICTED, None)
        for message in messages:
            call.receive(message)
        return call

    refused = call(handler, b"refused")
    proposals.pop()(Failure(Status.OUTCOME_UNKNOWN))
    assert refused.status == errors.NO_LEADER
    call(handler, b"1", b"2").on_half_close()
    call(health, b"health")
    assert (handler.seen, health.seen) == ([], [(b"health", 0)])
    first_revision.start()
    node.kv.advance_revision(0, proposals.pop())
    assert handler.seen == [(b"1", 1), (b"2", 1), "end"]
    first_revision.stop()
