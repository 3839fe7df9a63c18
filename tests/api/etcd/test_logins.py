"""Login tokens last while they are used, on every node, and reveal no password."""

import asyncio
import itertools
import random
import time
from base64 import urlsafe_b64decode
from functools import partial
from unittest.mock import Mock

import pytest
import redis

from fastkv._core.redis.internal_commands.renew_logins import RENEW_LOGINS
from fastkv.api.etcd import errors
from fastkv.api.etcd.watch import REJECTED
from fastkv.api.redis.dispatch import CATALOG
from fastkv.config.settings import AuthSettings
from fastkv.kv.auth import ADMIN, AuthDocument, User
from fastkv.service.access.authentication import Authenticator
from fastkv.service.access.logins import Logins, login_id
from fastkv.service.access.passwords import hash_password
from fastkv.wire.credentials import encode_plain
from tests.api.etcd.client import TIMEOUT_S, error_of, etcd_client, log_in
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually
from tests.framework.in_process import running_node
from tests.framework.security import running_secure_cluster

TTL_S = 4


def start_nodes(directory, ttl_s):
    settings = {
        "auth": {"login_ttl_s": ttl_s}, "raft": {"election_timeout_ms": 1000}, "history": {"bytes": 0},
        "storage": {"segment_bytes": 1 << 20, "checkpoint_age_s": 1},
    }  # fmt: skip
    return running_secure_cluster(directory, settings=settings, etcd=True)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with start_nodes(tmp_path_factory.mktemp("logins"), TTL_S) as running:
        yield list(running)


@pytest.mark.e2e
@pytest.mark.long
def test_a_token_lasts_while_a_connection_uses_it_and_expires_afterwards(nodes):
    with etcd_client(nodes[0]) as client, etcd_client(nodes[2]) as unused:
        token, abandoned = log_in(client, "admin"), log_in(unused, "admin")
        with WatchStream(client, [("token", token)]) as stream:
            stream.create(b"k")
            time.sleep(2.5 * TTL_S)
            with etcd_client(nodes[1]) as other:
                assert error_of(other, "KV/Put", token, key=b"k") is None
                assert error_of(other, "KV/Put", abandoned, key=b"k") == errors.INVALID_TOKEN
            assert stream.events(1)[0].kv.key == b"k"


@pytest.mark.e2e
@pytest.mark.parametrize(("token", "error"), [("_admin.wrong", errors.INVALID_TOKEN), (None, errors.USER_EMPTY)])
def test_a_watch_without_a_valid_token_is_cancelled_with_the_reason(nodes, token, error):
    with etcd_client(nodes[0]) as client, WatchStream(client, [("token", token)] if token else ()) as stream:
        for _ in range(2):
            response = stream.create(b"k")
            assert (response.created, response.canceled, response.cancel_reason) == (True, True, REJECTED[error])


@pytest.mark.e2e
def test_a_token_is_random_is_not_stored_and_cannot_be_recorded_by_a_client(nodes):
    with etcd_client(nodes[0]) as client:
        token = log_in(client, "admin")
    secret = token.rpartition(".")[2]
    assert len(urlsafe_b64decode(secret)) == 24, "too short to hold a nonce, a tag and a password"
    stored = b"".join(file.read_bytes() for file in nodes[0].data_path.parent.glob("*/wal/*.wal"))
    assert b"argon2" in stored
    assert secret.encode() not in stored
    with redis_client(nodes[0]) as session:
        with pytest.raises(redis.ResponseError, match="unknown command"):
            session.execute_command(RENEW_LOGINS, 0, bytes(24))
        with pytest.raises(redis.ResponseError, match="Unknown Redis command"):
            session.eval("return redis.call(ARGV[1], 0, ARGV[2])", 0, RENEW_LOGINS, bytes(24))


@pytest.mark.long
@pytest.mark.e2e
def test_one_token_and_old_watches_outlast_random_kills_and_compactions(tmp_path):
    rng, written, compacted = random.Random(46), [], 0
    with start_nodes(tmp_path, 30) as (*nodes,):
        with etcd_client(nodes[0]) as client:
            metadata = [("token", log_in(client, "admin"))]
        began = time.monotonic()
        while time.monotonic() < began + 75:
            for node in (victims := rng.sample(nodes, rng.choice([1, 1, 2, 3]))):
                node.kill()
            for node in victims:
                node.start()
            eventually(lambda: all(node.listens() for node in nodes), what="the restart")
            with etcd_client(nodes[rng.randrange(3)]) as client:
                eventually(
                    lambda: not error_of(client, "KV/Range", metadata[0][1], key=b"k"),
                    within_s=TIMEOUT_S, what="a read with the token",
                )  # fmt: skip
                for _ in range(40):
                    value = rng.randbytes(50_000)
                    written.append((client.call("KV/Put", metadata, key=b"k", value=value).header.revision, value))
                start = rng.randrange(compacted, len(written))
                with WatchStream(client, metadata) as stream:
                    stream.create(b"k", start_revision=written[start][0])
                    events = stream.events(len(written) - start)
                assert [(event.kv.mod_revision, event.kv.value) for event in events] == written[start:]
                if start > compacted and rng.random() < 0.3:
                    client.call("KV/Compact", metadata, revision=written[compacted := start][0])


@pytest.mark.integration
def test_a_token_is_extended_by_its_use_and_then_expires():
    stored = hash_password("secret\0")
    node = Mock(leader="")
    node.guard.document = AuthDocument({"a.b": User((stored,), (ADMIN,))}).encode()
    node.time.now_ms = 5
    node.table.logins = {}

    async def scenario(authenticator):
        async def caller_of(token):
            result = asyncio.get_running_loop().create_future()
            authenticator.authenticate(f"Bearer {token}", "", lambda caller, _: result.set_result(caller))
            return await result

        logged_in = asyncio.Event()
        authenticator.log_in(encode_plain(b"a.b", b"secret\0").decode(), lambda *_: logged_in.set())
        await logged_in.wait()
        tokens = []
        authenticator.issue_login_token("a.b", "secret\0", tokens.append)
        node.time.now_ms += 1999
        caller = await caller_of(tokens[0])
        assert (caller.name, caller.revoked) == ("a.b", False)
        revoked = asyncio.Event()
        authenticator.on_revoked.append(lambda _: revoked.set())
        node.time.now_ms += 1
        assert await caller_of(tokens[0]) is caller, "its use has extended it"
        node.time.now_ms += 2000
        await asyncio.wait_for(revoked.wait(), 60)
        assert caller.revoked

    authenticator = Authenticator(
        node, Mock(), Logins(node, node.table, node.time, Mock(), 1), AuthSettings(enabled=True),
        guard=node.guard, time=node.time, watches=Mock(), submit=Mock(), wake=Mock(), on_switched=Mock(),
        catalog=CATALOG,
    )  # fmt: skip
    try:
        asyncio.run(scenario(authenticator))
    finally:
        authenticator.close()


@pytest.mark.integration
def test_the_tokens_of_a_password_are_not_attributed_to_others_in_its_group(tmp_path):
    """Removing a password rejects the requests in flight if it may have tokens."""
    used = "hash"
    hashes = (f"hash-{number}" for number in itertools.count())
    unused = next(each for each in hashes if login_id("", each).group == login_id("", used).group)
    tokens = []
    with running_node(tmp_path) as node:
        logins = node.runtime.service.authenticator.logins
        node.call(partial(logins.issue, "user", used, tokens.append))
        node.until(lambda: tokens)
    with running_node(tmp_path) as node:
        logins = node.runtime.service.authenticator.logins
        node.until(lambda: logins.is_valid(login_id(tokens[0], used)))
        assert node.call(lambda: [*map(logins.may_exist_for, (used, unused))]) == [True, False]


@pytest.mark.long
def test_many_tokens_outlast_a_restart(tmp_path):
    """Logging in would take minutes of Argon2, so the node issues the tokens directly."""
    hashes = [f"hash-{number}" for number in range(10_500)]
    tokens = {}
    with running_node(tmp_path) as node:
        logins = node.runtime.service.authenticator.logins
        for start in range(0, len(hashes), 500):
            for stored in hashes[start : start + 500]:
                node.call(partial(logins.issue, "user", stored, partial(tokens.__setitem__, stored)))
            node.until(lambda count=start + 500: len(tokens) == count)
    with running_node(tmp_path) as node:
        logins = node.runtime.service.authenticator.logins
        node.until(lambda: all(logins.is_valid(login_id(token, stored)) for stored, token in tokens.items()))
        assert not logins.is_valid(login_id("_user.unknown", hashes[0]))
