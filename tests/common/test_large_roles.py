"""A user may have any number of keys and prefixes, which requests do not carry."""

import pytest

from fastkv.errors import PermissionDenied
from tests.framework.apis import Redis, every_api
from tests.framework.clients import binary_client
from tests.framework.security import add_user, change

pytestmark = pytest.mark.integration

PREFIXES = [f"many/{number}/*" for number in range(0, 2000, 2)]


@pytest.fixture(scope="module")
def follower(secure):
    add_user(secure, "many", read=PREFIXES, write=PREFIXES)
    return secure.followers()[0]


def test_each_api_checks_a_thousand_prefixes(secure, follower):
    with every_api(follower, user="many") as clients:
        for client in clients:
            for key in "many/0/k", "many/1998/k":
                client.put(key, b"v")
                assert client.get(key) == b"v"
            with pytest.raises(PermissionDenied):
                client.put("many/999/k", b"v")
            with pytest.raises(PermissionDenied):
                client.get("many/999/k")


def test_the_leader_uses_the_current_roles(secure):
    add_user(secure, "changing", read=PREFIXES, write=PREFIXES)
    with Redis(secure.followers()[0], "changing") as client:
        client.put("many/0/k", b"v")
        change(secure, set="role", name="changing", read=PREFIXES, write=PREFIXES[1:])
        with binary_client(client.node) as kv:
            kv.get("k")     # the follower has applied the change
        client.put("many/2/k", b"v")
        with pytest.raises(PermissionDenied):
            client.put("many/0/k", b"v")


def test_the_lease_of_another_user_needs_all_of_its_keys(follower):
    with binary_client(follower) as admin, binary_client(follower, "many") as kv:
        covered, foreign = admin.grant(600), admin.grant(600)
        admin.put("many/500/leased", "", lease=covered)
        admin.put("many/501/leased", "", lease=foreign)
        kv.put("many/2/leased", "", lease=covered)
        kv.revoke(covered)
        kv.revoke(kv.grant(600))
        with pytest.raises(PermissionDenied):
            kv.revoke(foreign)
        admin.revoke(foreign)
