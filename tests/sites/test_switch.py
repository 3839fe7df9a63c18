"""A planned switch loses nothing, and interrupts no client."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from fastkv.chaos.injection.proxy import Rule
from tests.e2e.background import Background
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import eventually
from tests.sites.two_sites import kill, sites_of, start, two_sites

pytestmark = pytest.mark.e2e


class Counter(Background):
    """Increments a counter through a Redis connection that is never opened again."""

    def __init__(self, node):
        super().__init__(lambda: self._count(node))

    def _count(self, node):
        with redis_client(node) as client:
            while not self.ended.is_set():
                try:
                    if (reply := client.incr("count")) != self.writes + 1:
                        self.failures.append(f"{reply} after {self.writes}")
                except Exception as error:
                    self.failures.append(repr(error))
                self.writes += 1


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    with two_sites(tmp_path_factory.mktemp("sites"), settings={"limits": {"request_timeout_ms": 30_000}}) as started:
        yield started


def test_writes_watches_locks_and_blocked_pops_continue_there_and_back(sites):
    sites.set_link(Rule(delay_s=0.05))
    with (
        binary_client(sites.a[0]) as kv, redis_client(sites.a[1]) as client, Counter(sites.a[2]) as counter,
        kv.watch(prefix="watched/") as changes, kv.lock("lock", ttl=20) as lock, ThreadPoolExecutor() as pool,
    ):  # fmt: skip
        for site in "bab":
            popped = pool.submit(client.blpop, "queue")
            counter.until(3)
            sites.switch(site)
            counter.until(3)
            assert sites.cluster.leader().site == site
            with redis_client(sites.b[0]) as other:
                other.rpush("queue", site)
            assert popped.result(60) == (b"queue", site.encode())
            with kv.txn() as transaction:
                transaction.require(lock.key, revision=lock.token)
                transaction.put(f"watched/{site}", "")
            assert next(changes).key == f"watched/{site}".encode()
    assert counter.failures == []
    sites.set_link()


def test_a_site_without_a_majority_is_refused(sites):
    sites.switch("a")
    kill(sites.b[1:])
    # On a busy machine, node-4 may lag or reply late too.
    eventually(lambda: "reachable: node-4\n" in sites.refusal(sites.a, "site", "switch", "b", "--wait", 2))
    assert "not found; the sites are a, b" in sites.refusal(sites.a, "site", "switch", "c")
    assert sites_of(sites.cluster.leader())["a"]["state"] == "active"
    start(sites.b[1:])


def test_a_switch_that_a_crash_of_all_nodes_interrupts_is_repeated(sites):
    sites.switch("a")
    sites.set_link(Rule(delay_s=0.1))
    leader, attempts = sites.cluster.leader(), []
    with binary_client(leader) as kv:
        kv.put("before", "kept")

    def has_begun():
        if not attempts or attempts[-1].done():     # the command refuses while the site lags
            attempts.append(pool.submit(sites.attempt, sites.a, "site", "switch", "b", "--wait", 3))
        return sites_of(leader)["b"]["state"] != "standby"

    with ThreadPoolExecutor() as pool:
        eventually(has_begun, every_s=0.001)
        kill(sites.cluster)
    start(sites.cluster)
    sites.switch("b")
    sites.set_link()
    assert sites.a[0].get("before")[1]["value"] == "kept"
    roles = [each["role"] for each in sites.run(sites.b, "member", "list")["members"]]
    assert roles == ["learner"] * 3 + ["voter"] * 3
