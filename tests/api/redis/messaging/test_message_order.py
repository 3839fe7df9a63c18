"""A script waits until the peers have delivered its connection's earlier PUBLISH, however slow their links are."""

import asyncio
from contextlib import closing

from fastkv.service.cluster import peer_requests
from fastkv.wire.peer_requests import DeliverMessages, PeerReply
from tests.api.redis.client import OK
from tests.api.redis.served import Served
from tests.framework.cluster import running_cluster

SCRIPT = "EVAL return(redis.call('incr','ran')) 0"


def test_only_the_first_script_after_a_publish_waits(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(peer_requests, "WAIT_STEP_S", 60)
    with running_cluster(tmp_path, 2, in_process=True) as cluster, closing(Served(cluster.leader())) as served:
        (peer,), requests, is_delivered = cluster.followers(), [], asyncio.Event()
        served.node.until(served.node.is_ready)

        async def deliver_slowly(sender: str, request: DeliverMessages) -> PeerReply:
            requests.append(request)
            await is_delivered.wait()
            return PeerReply()

        peer.runtime.service.peers.handlers[DeliverMessages] = deliver_slowly
        for commands in [SCRIPT], ["MULTI", SCRIPT, "EXEC"]:
            client, observer = served.connect(), served.connect("DEL ran")
            requests.clear(), is_delivered.clear()
            client.send("PUBLISH news first", *commands)
            peer.until(lambda: requests)
            assert observer.replies("SET other 1", "GET ran") == [OK, None]
            peer.call(is_delivered.set)
            client.send(*commands, "GET ran")
            assert (client.answers(2 + 2 * len(commands))[-1], len(requests)) == (b"2", 1)
