"""Each fault does to a real cluster what its name says, and undoes it."""

import asyncio
import os
from contextlib import suppress
from functools import partial

import pytest

from fastkv.chaos.checks.convergence import check_convergence
from fastkv.chaos.injection.faults import FAULTS, FaultContext, FaultStep, pick
from fastkv.chaos.injection.proxy import BLOCKED, CLIENT, PASS, Rule
from fastkv.chaos.local.polling import until
from fastkv.chaos.workloads.workload import pad_token
from fastkv.client import AsyncClient
from tests.chaos.clusters import run_cluster


def link_faults(cluster):
    links = cluster.network
    half_open = {(pipe.source, pipe.target): "half-open" for pipe in links.pipes if pipe.half_open}
    return {pair: rule for pair, rule in links._rules.items() if rule != PASS} | half_open


def between(one, other, rule=BLOCKED):
    return {pair: rule for a in one for b in other if a != b for pair in ((a, b), (b, a))}


def process_faults(cluster, leader):
    """Return a letter for the leader, and then the followers: running, paused, killed or wiped."""

    def state(node):
        if not node.running:
            return "k" if node.data_path.exists() else "w"
        return "p" if os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) else "r"

    return "".join(map(state, sorted(cluster, key=lambda node: node.node_id != leader)))


async def check(cluster, observe, kind, first, second, *expected):
    """Inject a fault, and compare what each of its holds shows. It is cancelled if it has more holds than expected."""
    remaining, healthy = list(expected), observe()

    async def hold(seconds):
        if not remaining:
            raise asyncio.CancelledError
        await until(lambda: observe() == remaining[0], what=f"{remaining[0]} in {kind}")
        del remaining[0]

    context = FaultContext(cluster, hold)
    with suppress(asyncio.CancelledError):
        await FAULTS[kind].inject(context, FaultStep(0.0, kind, 1.0, first, second))
    assert (remaining, observe(), len(context.leader_kills)) == ([], healthy, kind == "kill-leader")


@pytest.mark.integration
async def test_faults_of_links(tmp_path):
    async with run_cluster(tmp_path, 5, in_process=True) as cluster:
        names, one = cluster.names, await cluster.wait_for_leader()
        two, three, four, five = (name for name in names if name != one)
        _, client = await asyncio.open_connection("127.0.0.1", cluster.network.addresses[one].advertised_port)
        client.write(b"PING\r\n")
        for case in [
            ("one-way", 0, 0, {(one, two): BLOCKED}),
            ("one-way", 1, 1, {(five, one): BLOCKED}),
            ("isolate-leader", 0, 0, between([one], names)),
            ("isolate-node", 1, 0, between(names[4:], [*names, CLIENT])),
            ("cut-clients", 0, 0, between([one], [CLIENT])),
            ("split", 0, 0, between(names[:2], names[2:])),
            ("split", 0.99, 0, between(names[::4], names[1:4])),
            ("split", 0, 0),
            ("bridge", 0, 0, between([one, three], [four, five])),
            ("flapping", 0, 0, *[between([one], names), {}] * 2),
            ("slow-links", 1, 0.5, between(names[4:], names, Rule(delay_s=0.025))),
            ("lossy-links", 0, 0, between(names, names, Rule(loss=0.01))),
            ("half-open", 0, 0, between([one], [CLIENT], "half-open")),
            ("half-open", 1, 1, between([one], [five], "half-open")),
            ("half-open", 1, 0),
        ]:
            await check(cluster, partial(link_faults, cluster), *case)
        client.close()


@pytest.mark.long
@pytest.mark.e2e
def test_faults_of_processes(tmp_path):
    async def scenario():
        async with run_cluster(tmp_path) as cluster, AsyncClient(cluster.endpoints, timeout=60) as kv:
            await kv.put("once", pad_token("w:1:100"))
            for kind, restarts, *expected in [
                ("pause-leader", 0, "prr"), ("pause-leader", 0), ("pause-follower", 0, "rrp"),
                ("kill-follower", 1, "rrk"), ("replace-member", 1, "rrw"), ("kill-leader", 1, "krr"),
                ("pause-followers", 3, "rpp", "kpp", "rrr", "kkk"), ("rolling-restart", 3),
            ]:  # fmt: skip
                before, leader = {node.process for node in cluster}, await cluster.wait_for_leader()
                observe = partial(process_faults, cluster, "" if kind == "replace-member" else leader)
                await check(cluster, observe, kind, 1, 0, *expected)
                assert sum(node.process not in before for node in cluster) == restarts
            found = await check_convergence(cluster, {"once": "w:1:100"})
            assert (found.divergence, found.lost, cluster.unexpected_exits) == ([], [], [])

            cluster.nodes["node-2"].process.kill()      # not by the run
            await until(lambda: cluster.check_exits() or cluster.unexpected_exits)
            assert await cluster.wait_for_leader() != "node-2"
            (text,) = cluster.unexpected_exits
            assert "node-2 exited unexpectedly with status -9" in text

    asyncio.run(scenario())


def test_picking() -> None:
    assert [pick("abc", number) for number in (0.0, 0.32, 0.34, 0.67, 0.999, 1.0)] == list("aabccc")
