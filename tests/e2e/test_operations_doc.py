"""The commands of docs/operations.md, as they stand there and in their order, on a real cluster under load."""

import shlex
import shutil

import pytest

from fastkv.chaos.local.cluster import addresses_of
from fastkv.chaos.local.ports import free_ports
from tests.cli.in_process import run
from tests.e2e.load import Writers
from tests.e2e.members import voters
from tests.e2e.shell import console_commands
from tests.framework.cluster import Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long]

COMMANDS = [shlex.split(line) for line in console_commands("operations.md")]


def prepare_machines(cluster: Cluster, command: list[str]) -> None:
    """Do to the machines what the page says has happened before this command."""
    match command:
        case ["serve", *_, "--node-id", name, "--join"]:
            cluster.nodes[name] = cluster.new_node(name)
        case ["member", "replace", name]:
            cluster.nodes[name].kill()
            shutil.rmtree(cluster.nodes[name].data_path)
        case ["member", "add", name, *_, "--replaces", dead]:
            cluster.nodes[dead].kill()
            cluster.nodes[name] = cluster.new_node(name)
        case ["member", "update", name, *_]:
            assert cluster.nodes[name].stop() == 0
            cluster.nodes[name].http_port, cluster.nodes[name].raft_port = free_ports(2)
        case _:
            return
    cluster.nodes[name].start()
    eventually(cluster.nodes[name].status, what=f"{name} to respond")


def execute(cluster: Cluster, command: list[str]) -> None:
    def succeeds() -> bool:
        done = run(*command, "--endpoints", ",".join(node.endpoint for node in cluster if node.running))
        # On a busy machine, `inspect` may see an election, and a slow disk may fail a transfer.
        may_retry = command[0] == "inspect" or "the leadership transfer timed out" in done.stderr
        assert done.exit_code == 0 or may_retry, f"{command}: {done.output}"
        return done.exit_code == 0

    if command[:2] in (["member", "add"], ["member", "update"]):
        command[3:5] = addresses_of(cluster.nodes[command[2]]).values()
    if "--endpoints" in command:
        del command[-2:]
    eventually(succeeds, what=shlex.join(command))
    if command[:2] in (["member", "add"], ["member", "replace"]):
        eventually(lambda: command[2] in voters(cluster.nodes["node-1"]), what=f"{command[2]} to vote")


@pytest.mark.sample
def test_the_page_s_commands(cluster: Cluster) -> None:
    assert len(COMMANDS) >= 10
    with Writers(cluster.endpoints, 2) as writers:
        for _, *command in COMMANDS:
            prepare_machines(cluster, command)
            writers.until(20)       # if the leader was killed, wait for the election
            if command[0] != "serve":
                execute(cluster, command)
