"""Each test here runs on nodes in this process and on nodes in their own, and with `api` also through each API."""

from functools import partial
from unittest import mock

import argon2
import pytest

from tests.framework.apis import APIS, HAS_ETCD
from tests.framework.clients import redis_client
from tests.framework.cluster import running_cluster
from tests.framework.security import add_user, running_secure_cluster

LAUNCHES = [
    pytest.param(True, id="threads", marks=pytest.mark.xdist_group("common.threads")),
    pytest.param(False, id="processes", marks=[pytest.mark.xdist_group("common.processes"), pytest.mark.e2e]),
]


@pytest.fixture(scope="package", params=LAUNCHES)
def launch(request):
    """Return the arguments with which a test starts a cluster of its own."""
    return {"in_process": request.param, "etcd": HAS_ETCD}


@pytest.fixture(scope="package", autouse=True)
def cheap_passwords():
    """Spare the nodes in this process the cost of Argon2, which would exceed that of the tests."""
    with mock.patch("argon2.PasswordHasher", partial(argon2.PasswordHasher, 1, 8, 1)):
        yield


@pytest.fixture(params=APIS)
def api(request):
    """Return the class of a client: `api(node)`, or `api(node, user)`."""
    return request.param


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory, launch):
    with running_cluster(tmp_path_factory.mktemp("cluster"), **launch) as started:
        yield started


@pytest.fixture
def cluster(shared_cluster):
    """Return three nodes without keys. The test must leave them running."""
    with redis_client(shared_cluster.leader()) as client:
        client.flushall()
    return shared_cluster


@pytest.fixture(scope="package")
def secure(tmp_path_factory, launch):
    """Start three nodes with TLS and authentication. The users `a` and `b` have `a/*` and `b/*`, also as channels."""
    with running_secure_cluster(tmp_path_factory.mktemp("secure"), **launch) as started:
        for name in "ab":
            granted = [f"{name}/*", {"channels": f"{name}/*"}]
            add_user(started, name, read=granted, write=granted)
        yield started
