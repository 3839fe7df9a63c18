"""How many connections to other shards a node opens for its clients."""

from contextlib import ExitStack
from urllib.parse import quote

import pytest

from fastkv.api.connection_limit import ConnectionLimit
from fastkv.service.access.authentication import hash_token
from tests.framework.clients import Login, binary_client
from tests.framework.cluster import eventually
from tests.shards.deployment import LOW, Deployment
from tests.shards.http_clients import fetch, watching


def test_outgoing_connections_leave_places_for_clients():
    limit = ConnectionLimit(8, "test")
    assert [limit.borrow() for _ in range(7)] == [True] * 6 + [False]
    limit.give_back()
    assert limit.available == 3


@pytest.mark.e2e
@pytest.mark.long
def test_more_than_256_users_watch_another_shard(tmp_path):
    names = [f"t{number}" for number in range(300)]
    with Deployment(tmp_path, secure=True) as shards, ExitStack() as stack:
        (owner,), (entry,) = shards.start(a=1, b=1)
        change = {"set": "token", "user": "admin", "sha256": hash_token("secret")}
        with binary_client(owner) as kv:
            kv.admin({"do": "rules", "changes": [change | {"name": name} for name in names]})
        eventually(lambda: names[-1] in entry.request("GET", "/cluster/access")[1]["tokens"], within_s=60)
        tokens = [Login(token=f"{name}.secret") for name in names]
        watches = [stack.enter_context(watching(entry, f"key={quote(LOW)}", user=token)) for token in tokens]
        assert fetch(entry, "PUT", f"/kv/{quote(LOW)}", "v").status == 201
        assert [next(each)["value"] for each in watches] == ["v"] * len(names)
