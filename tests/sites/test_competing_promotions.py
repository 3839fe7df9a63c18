"""Sites that are promoted without knowing of each other."""

import time
from contextlib import contextmanager
from itertools import pairwise

import pytest

from tests.e2e.backup_helpers import restore, save
from tests.framework.clients import binary_client
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.sites.two_sites import ELECTIONS, TwoSites, is_superseded, kill, replicate, start, two_sites

pytestmark = pytest.mark.e2e


@contextmanager
def three_sites(directory, **settings):
    with running_cluster(directory, 3, sites="abc", settings={"raft": ELECTIONS, **settings}) as cluster:
        yield TwoSites(cluster)


def write(node, key):
    """Return the revision of a write, and a new lease's ID."""
    with binary_client(node) as kv:
        return kv.put(key, ""), kv.grant(600)


def renew(leader):
    """Start a new timeline in the active site of an in-process cluster."""
    node, revision = leader.runtime.node, leader.health()["revision"]
    leader.call(lambda: (node.sites.renew(leader.site, node.raft.term), node.ingress.request_wake()))
    eventually(lambda: leader.health()["revision"] > revision, what="the new timeline")


def conflict_of(node):
    return node.status()["site"]["conflict"]


def wait_for_a_later_time(node):
    """Wait until a promotion would be clearly later than the node's last one."""
    promoted_at_ms = node.status()["site"]["promoted_at_ms"]
    eventually(lambda: time.time() > promoted_at_ms / 1000 + 3, what="three seconds")


def wait_for_version(nodes, version):
    eventually(lambda: all(node.status()["protocol_version"] >= version for node in nodes), what="the version")
    replicate(*nodes)


@pytest.mark.parametrize("order", ["cb", pytest.param("bc", marks=pytest.mark.long)])
def test_the_last_of_two_promoted_sites_wins(tmp_path, order):
    with three_sites(tmp_path) as sites:
        (first,), (last,) = map(sites.cluster.site, order)
        wait_for_version([first, last], 12)
        kill([*sites.a, last])
        sites.promote(first.site)
        earlier = write(first, "first")
        wait_for_a_later_time(first)
        kill([first])
        start([last])
        sites.promote(last.site)
        later = write(last, "last")
        start([first])
        eventually(lambda: is_superseded(first), what="the first contact")
        assert (first.put("refused", "")[0], last.put("accepted", "")[0]) == (503, 201)
        assert (conflict_of(first), conflict_of(last)) == ("", "")
        assert all(old < new < 10**14 for old, new in zip(earlier, later, strict=True))


def test_an_unknown_order_is_a_conflict_and_the_operator_chooses(tmp_path):
    with three_sites(tmp_path, cluster={"protocol_version": 11}) as sites:      # its promotions have no time
        (first,), (last,) = map(sites.cluster.site, "cb")
        replicate(first, last)
        kill([*sites.a, last])
        sites.promote("c")
        write(first, "first")
        kill([first])
        start([last])
        sites.promote("b")
        write(last, "last")
        start([first])
        eventually(lambda: conflict_of(first) and conflict_of(last) and is_superseded(last), what="the conflict")
        assert all("Both keep their data" in node.problems() for node in (first, last))
        assert last.put("refused", "")[0] == 503
        sites.promote("b")
        eventually(lambda: is_superseded(first), what="the choice")
        assert (last.get("last")[0], first.put("refused", "")[0]) == (200, 503)


def test_fifty_promotions_keep_revisions_and_lease_ids_increasing_and_below_10_to_the_14(tmp_path):
    with running_cluster(tmp_path, 2, sites="ab", in_process=True) as cluster:
        (active,), (passive,) = map(cluster.site, "ab")
        wait_for_version([active], 12)
        issued = [write(active, "key")]
        for _ in range(50):
            renew(active)
            issued.append(write(active, "key"))
            eventually(lambda: passive.health()["revision"] == issued[-1][0], what="the passive site")
        for numbers in zip(*issued, strict=True):
            assert all(old + 10**11 < new < 10**14 for old, new in pairwise(numbers))
        cluster.wait_until_equal()


def test_a_repeated_promotion_takes_no_step_that_a_later_one_would_miss(tmp_path):
    with running_cluster(tmp_path, 2, sites="ab", in_process=True, settings={"raft": ELECTIONS}) as cluster:
        sites = TwoSites(cluster)
        (old,), (new,) = sites.a, sites.b
        wait_for_version([new], 12)
        kill([old])
        sites.promote("b")
        renew(new)
        earlier = write(new, "first")
        wait_for_a_later_time(new)
        kill([new])
        start([old])
        write(old, "unaware")
        assert "'b' is unreachable" in old.status()["site"]["doubt"]
        renew(old)
        later = write(old, "last")
        start([new])
        eventually(lambda: is_superseded(new), what="the first contact")
        eventually(lambda: not old.status()["site"]["doubt"], what="the status of the other site")
        assert (old.put("accepted", "")[0], old.problems()) == (201, "")
        assert all(first < last for first, last in zip(earlier, later, strict=True))


def test_a_restore_does_not_end_silently_on_the_lost_side(tmp_path):
    archive, backup = tmp_path / "archive", tmp_path / "backup"
    with two_sites(tmp_path, 1, settings={"backup": {"archive_dir": str(archive)}}) as sites:
        (old,), (new,) = sites.a, sites.b
        replicate(new)
        with sites.cut():
            for number in range(30):        # the promoted log stays shorter than this one
                old.put(f"lost-{number}", "")
            saved = save(backup, old.endpoint)
            sites.promote("b")
            token, _ = write(new, "new")
            assert [node.stop() for node in sites.cluster] == [0, 0]
    with Cluster(tmp_path / "restored", 1) as restored:
        for target in (), ("--to-time", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))):
            status, result = restore(backup, restored, "node-1", "--archive", str(archive), *target)
            assert (status != 0, "a site was promoted" in result["error"]) == (True, True), result
        assert restore(backup, restored, "node-1", "--archive", str(archive), "--to-index", str(saved["index"]))[0] == 0
        assert token < write(restored.start(), "restored")[0] < token + 10**12
