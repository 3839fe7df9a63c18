"""No `fastkv site` command takes the view of one node for the truth."""

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from fastkv import ChangeRefused
from fastkv.chaos.injection.proxy import BLOCKED, Rule
from fastkv.cli.output import Exit
from fastkv.codec import Opcode, Status
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment, raw_client
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.sites.two_sites import is_superseded, kill, replicate, sites_of, start, two_sites

pytestmark = pytest.mark.e2e


def test_a_node_that_has_missed_a_switch_proves_nothing(tmp_path):
    with two_sites(tmp_path) as sites:
        stale, *others = sites.b
        sites.switch("b")
        replicate(*sites.b)
        kill([stale])
        sites.switch("a")
        replicate(*others)
        kill(sites.cluster)
        start([stale])
        assert sites_of(stale)["b"]["state"] == "active"
        for command in ("status",), ("promote", "b", "--yes"), ("switch", "b", "--wait", 1), ("rejoin", "b", "--yes"):
            result = sites.attempt([stale], "site", *command, "--timeout", 1)
            assert result.exit_code in (Exit.FAILED, Exit.UNREACHABLE), (command, result.output)
            assert not {"active", "already"} & set(result.stdout.split()), result.stdout

        start(others)
        unconfirmed = sites.attempt(sites.b, "site", "promote", "b")
        assert (unconfirmed.exit_code, "may be lost" in unconfirmed.stdout) == (Exit.USAGE, True), unconfirmed.output
        own = others[0].status()["site"]
        with raw_client(others[0]) as client:
            for seen in {}, {"last_term": own["last_term"], "last_index": own["last_index"] - 1}:
                reply = client.ask(Opcode.ADMIN, json.dumps({"do": "site_promote", "site": "b", **seen}).encode())
                assert (reply.code, b"not confirmed" in reply.body) == (Status.CHANGE_REFUSED, True)
        assert [node.health()["leader"] for node in sites.b] == [None] * 3

        assert sites.promote("b")["clusters"][0]["promoted"]
        assert sites.run([stale], "site", "status")["clusters"][0]["confirmed"]


def test_the_status_fails_while_two_sites_take_writes(tmp_path):
    with two_sites(tmp_path, 1) as sites:
        replicate(*sites.b)
        with sites.cut():
            sites.promote("b")
            for command in ("status",), ("switch", "a"):
                assert "site 'a' still takes writes" in sites.refusal([*sites.a, *sites.b], "site", *command)
        eventually(lambda: sites.attempt(sites.a, "site", "status").exit_code == 0, what="the first contact")


def test_the_active_site_is_promoted_again_while_the_other_may_have_been(tmp_path):
    with two_sites(tmp_path, 1) as sites:
        (a,), (b,) = sites.a, sites.b
        eventually(lambda: b.status()["protocol_version"] >= 12, what="the version that records a promotion's time")
        replicate(b)
        eventually(lambda: "already active" in sites.attempt([a], "site", "promote", "a").stdout)
        kill([a])
        sites.promote("b")
        b.put("in-b", "saved")
        promoted_at = b.status()["site"]["promoted_at_ms"] / 1000
        kill([b])
        start([a])
        with binary_client(a) as kv:
            kv.put("in-a", "kept")
        eventually(lambda: time.time() > promoted_at + 3, what="a clearly later time")
        assert "'b' is unreachable, and may have been promoted" in sites.attempt([a], "site", "status").stderr
        assert sites.attempt([a], "site", "promote", "a").exit_code == Exit.USAGE
        assert sites.promote("a")["clusters"][0]["promoted"]
        start([b])
        eventually(lambda: is_superseded(b), what="the first contact")
        assert "`fastkv site rejoin b`" in sites.attempt([a], "site", "status").stderr
        sites.run([a], "import", sites.rejoin("b")["file"])
        assert [b.get(key)[1]["value"] for key in ("in-a", "in-b")] == ["kept", "saved"]


@pytest.mark.long
def test_a_rebuilt_site_is_not_taken_for_the_lost_one(tmp_path):
    with two_sites(tmp_path, 1) as sites:
        (a,), (b,) = sites.a, sites.b
        replicate(b)
        with sites.cut():
            kill([a])
            shutil.rmtree(a.data_path)
            start([a])
            replicate(a)
            for command in ("status",), ("switch", "b"), ("rejoin", "a", "--yes"):
                assert "node-1 belong to a separate cluster" in sites.refusal([b], "site", *command, "--timeout", 2)
            sites.promote("b")
        assert a.exit_status() == 1
        assert "two separate clusters" in sites.attempt([b], "site", "status").stderr
        assert "its log says how to save its data" in sites.refusal([b], "site", "rejoin", "a", "--yes")


@pytest.mark.long
def test_a_site_is_promoted_after_the_link_has_failed_during_a_switch(tmp_path):
    with two_sites(tmp_path, 1) as sites, ThreadPoolExecutor() as pool:
        sites.a[0].put("before", "kept")
        replicate(*sites.b)
        sites.set_link(Rule(delay_s=0.3))
        with binary_client(sites.a[0], timeout=20) as kv:
            pool.submit(eventually, partial(kv.admin, {"do": "site_switch", "site": "b"}), ignoring=ChangeRefused)
            eventually(lambda: sites_of(sites.b[0])["b"]["state"] == "switching", every_s=0.001)
            sites.set_link(BLOCKED)
        eventually(lambda: sites.attempt(sites.b, "site", "status").exit_code == Exit.UNREACHABLE, what="the outage")
        assert sites.attempt(sites.b, "site", "promote", "b").exit_code == Exit.USAGE
        sites.promote("b")
        assert sites.b[0].get("before")[1]["value"] == "kept"


@pytest.mark.long
def test_a_user_without_keys_can_confirm_a_leader(tmp_path):
    with two_sites(tmp_path, 1, secure=True) as sites:
        add_user(sites.cluster, "operator", rights=["members"])
        environment = cli_environment(sites.a[0], "operator")
        eventually(lambda: run("site", "switch", "b", env=environment).exit_code == 0, what="the switch")
        assert json.loads(run("site", "status", "--json", env=environment).stdout)["clusters"][0]["leader"] == "node-2"
