"""Forwarded HTTP requests during splits, outages and upgrades."""

import http.client
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import count, islice
from threading import Event
from urllib.parse import quote

import pytest

from fastkv.chaos.local.ports import HOST, free_ports
from tests.framework.clients import TIMEOUT_S, Login
from tests.framework.cluster import eventually
from tests.framework.security import add_user, change
from tests.shards.deployment import HIGH, LOW, MIDDLE, Deployment
from tests.shards.http_clients import NDJSON, REDIRECT, fetch, response_of, sent, watchers, watching

pytestmark = [pytest.mark.e2e, pytest.mark.long]

ON_A, ON_B, MOVING = quote(LOW), quote(HIGH), quote(MIDDLE)
"""Of two shards. A split of shard a moves MIDDLE."""


@contextmanager
def incrementing(node, key):
    """Increment a key once for each number, with retries. Yield the counts of the statuses."""
    statuses, is_done = Counter(), Event()

    def run():
        for number in count(1):
            status = 0
            while status != 200:
                response = fetch(node, "POST", f"/kv/{key}?incr=1", None, {"Idempotency-Key": f"{key}-{number}"})
                status = response.status
                assert status in (200, 503, 504), response
                statuses[status] += 1
            assert response.json["value"] == str(number)
            if is_done.is_set():
                return

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            yield statuses
        finally:
            is_done.set()
            running.result()


def wait_for_more(statuses):
    before = statuses[200]
    eventually(lambda: statuses[200] > before + 10)


def assert_each_increment(changes, total):
    assert [each.get("value", each) for each in islice(changes, total)] == [str(at + 1) for at in range(total)]


@pytest.mark.sample("False")
@pytest.mark.parametrize("secure", [False, True])
def test_open_requests_follow_a_split(tmp_path, secure):
    with Deployment(tmp_path, secure=secure) as deployment, ExitStack() as stack:
        a, b = deployment.start(a=1, b=1)
        nodes = source, other = [*a, *b]
        revision = fetch(other, "PUT", f"/kv/{MOVING}quiet", "old").json["revision"]
        busy = [stack.enter_context(watching(node, f"key={MOVING}")) for node in nodes]
        quiet = [stack.enter_context(watching(node, f"prefix={MOVING}q")) for node in nodes]
        redirected = stack.enter_context(watching(source, f"key={MOVING}quiet", REDIRECT))
        poll = f"/kv/{MOVING}quiet?after={revision}&wait=600"
        polls = [stack.enter_context(sent(node, "GET", poll)) for node in nodes]
        eventually(lambda: watchers(a) == 7)
        with incrementing(other, MOVING) as statuses:
            wait_for_more(statuses)
            d = deployment.split(a, deployment.add("d"))
            wait_for_more(statuses)
        eventually(lambda: (watchers(a), watchers(d)) == (0, 6))
        fetch(source, "PUT", f"/kv/{MOVING}quiet", "new")
        assert 504 not in statuses
        for changes in busy:
            assert_each_increment(changes, statuses[200])
        assert [next(changes)["value"] for changes in quiet] == ["new", "new"]
        assert [response_of(link).json["value"] for link in polls] == ["new", "new"]
        assert [each["code"] for each in redirected] == ["MOVED"]


@pytest.mark.parametrize("fault", ["kill", "stop", "pause"])
def test_open_requests_survive_the_loss_of_the_leader(deployment, fault):
    a, (entry,) = deployment.start(a=3, b=1)
    keys = [f"{LOW}s{number:03}" for number in range(300)]
    with deployment.client() as kv:
        kv.put_many(dict.fromkeys(keys, "v" * 50_000))
    revision = fetch(entry, "PUT", f"/kv/{ON_A}quiet", "old").json["revision"]
    leader = a.leader()
    with (
        watching(entry, f"key={ON_A}") as changes,
        sent(entry, "GET", f"/kv/{ON_A}quiet?after={revision}&wait=600") as poll,
        sent(entry, "GET", f"/kv?prefix={ON_A}s", None, NDJSON) as scan,
        ExitStack() as stack,
    ):
        eventually(lambda: leader.metric("watchers") == 2)
        with incrementing(entry, ON_A) as statuses:
            wait_for_more(statuses)
            if fault == "pause":
                stack.enter_context(leader.paused())
            else:
                getattr(leader, fault)()
            wait_for_more(statuses)
        assert [json.loads(line)["key"] for line in response_of(scan).body.splitlines()] == keys
        assert fault != "stop" or 504 not in statuses
        assert_each_increment(changes, statuses[200])
        fetch(entry, "PUT", f"/kv/{ON_A}quiet", "new")
        polled = response_of(poll)
        assert polled.json.get("value") == "new", polled


def test_only_a_write_that_was_sent_has_an_unknown_outcome(deployment):
    a, (entry,) = deployment.start(a=1, b=1)
    (owner,) = a
    revision = fetch(entry, "PUT", f"/kv/{ON_A}", "v").json["revision"]
    with watching(entry, f"key={ON_A}") as changes, owner.paused():
        lost = fetch(entry, "PUT", f"/kv/{ON_A}lost", "v")
        assert (lost.status, lost.json["code"], lost.json["key"]) == (504, "OUTCOME_UNKNOWN", f"{LOW}lost")
        (end,) = changes
        assert (end["code"], end["from"]) == ("WATCH_ENDED", revision + 1)
        unsent = fetch(entry, "PUT", f"/kv/{ON_A}unsent", "v")
        assert (unsent.status, unsent.headers["Retry-After"]) == (503, "1")
        assert unsent.json["error"].startswith("shard a: ")
        assert fetch(entry, "PUT", f"/kv/{ON_B}", "v").status == 201
    eventually(lambda: fetch(entry, "GET", f"/kv/{ON_A}unsent").status == 404)
    owner.kill()
    eventually(lambda: fetch(entry, "GET", f"/kv/{ON_A}").status == 503)
    assert fetch(entry, "POST", "/txn", {"then": [{"incr": LOW}]}).status == 503


def test_a_node_without_a_leader_serves_the_other_shards(deployment):
    a, _ = deployment.start(a=3, b=1)
    entry, *others = a
    for node in others:
        node.kill()
    eventually(lambda: fetch(entry, "GET", f"/kv/{ON_A}").status == 503)
    with watching(entry, f"key={ON_B}") as changes:
        assert fetch(entry, "POST", "/txn", {"then": [{"incr": HIGH}]}).status == 200
        assert next(changes)["value"] == fetch(entry, "GET", f"/kv/{ON_B}").json["value"] == "1"


def test_a_stopping_node_answers_its_forwarded_requests(deployment):
    a, (entry,) = deployment.start(a=1, b=1)
    revision = fetch(entry, "PUT", f"/kv/{ON_A}", "v").json["revision"]
    with watching(entry, f"key={ON_A}") as changes, sent(entry, "GET", f"/kv/{ON_A}?after={revision}&wait=600") as poll:
        eventually(lambda: watchers(a) == 2)
        assert entry.stop() == 0
        assert [(each["code"], each["from"]) for each in changes] == [("WATCH_ENDED", revision + 1)]
        response = response_of(poll)
        assert (response.json["value"], response.headers["Connection"]) == ("v", "close")
    assert "Traceback" not in entry.log_text()


def test_a_login_works_on_all_shards_until_it_is_revoked(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment:
        (entry,), (owner,) = a, b = deployment.add("a"), deployment.add("b")
        (port,) = free_ports(1)
        entry.environment["KV_ETCD_PORT"] = str(port)
        a.start()
        b.start()
        add_user(a, "app", "admin", password="secret")
        with closing(http.client.HTTPSConnection(HOST, port, timeout=TIMEOUT_S, context=entry.tls)) as etcd:
            etcd.request("POST", "/v3/auth/authenticate", json.dumps({"name": "app", "password": "secret"}))
            login = Login(token=json.load(etcd.getresponse())["token"])
        deployment.run("shard", "init", a.endpoints, b.endpoints)
        deployment.wait_until_serving(a, b)
        assert fetch(owner, "GET", f"/kv/{ON_B}", user=login).status == 401
        with watching(entry, f"key={ON_B}", user=login) as changes:
            assert fetch(entry, "PUT", f"/kv/{ON_B}", "v", user=login).status == 201
            assert next(changes)["value"] == "v"
            change(a, set="user", name="app", roles=["admin"], password="another")
            fetch(owner, "PUT", f"/kv/{ON_B}", "hidden")
            assert [each.get("code") for each in changes] == ["UNAUTHENTICATED"]
