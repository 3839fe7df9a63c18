"""`fastkv lock` against a real node: one command at a time, which does not outlive its lock."""

import json
import shlex
import signal
import sys
from pathlib import Path

import pytest

from fastkv.client import connect
from tests.cli.conftest import Fastkv
from tests.cli.in_process import run
from tests.framework.cluster import Node, paused

pytestmark = pytest.mark.e2e
STUBBORN = "trap 'echo told' TERM; echo begun; while :; do sleep 0.05; done"


def test_one_command_at_a_time_each_with_a_greater_token(
    one_node: str, fastkv_cli: Fastkv, tmp_path: Path
) -> None:
    script = 'echo "begin $FASTKV_TOKEN"; echo begin >> log; sleep 0.1; echo end >> log; exit 7'     # sleep: the work
    held = fastkv_cli.start("lock", "jobs/a", "--endpoints", one_node)
    held.wait_for("is held, with token")
    refused = run("lock", "jobs/a", "--wait", "0", "--endpoints", one_node, "--json", "--", "true")
    assert (refused.exit_code, json.loads(refused.stdout)["error"]) == (1, "jobs/a is held by another client")
    others = [
        fastkv_cli.start("lock", "jobs/a", "--endpoints", one_node, "--", "bash", "-c", script) for _ in range(2)
    ]
    with connect(one_node) as kv, kv.watch(prefix="fastkv/lock/jobs/a#line/", after=1) as line:
        assert [next(line).kind for _ in others] == ["put", "put"], "both wait"
    held.signal(signal.SIGTERM)
    assert held.finish() == 0
    assert [other.finish() for other in others] == [7, 7]
    tokens = [int(text.split()[-1]) for text in (held.lines[0], *(other.lines[0] for other in others))]
    assert len(set(tokens)) == 3
    assert tokens[0] == min(tokens)
    assert (tmp_path / "log").read_text() == "begin\nend\n" * 2


@pytest.mark.long
@pytest.mark.parametrize("command", ["lock", "elect"])
def test_the_command_may_be_fastkv_itself(one_node: str, fastkv_cli: Fastkv, command: str) -> None:
    """What it is told of the lock is not taken for what a client reads from its environment."""
    given = ("jobs/d", "me") if command == "elect" else ("jobs/d",)
    client = shlex.join([sys.executable, "-m", "fastkv"])
    inner = ("bash", "-c", f"{client} put within $FASTKV_TOKEN")
    holder = fastkv_cli.start(command, *given, "--", *inner, FASTKV_ENDPOINTS=one_node)
    assert holder.finish() == 0, holder.text
    with connect(one_node) as kv:
        assert int(kv.get("within").value) > 0


def test_a_cancelled_waiter_leaves_the_queue(one_node: str, fastkv_cli: Fastkv) -> None:
    place = {"prefix": "fastkv/lock/jobs/c#line/", "after": 1}
    with connect(one_node) as kv, kv.lock("jobs/c"), kv.watch(**place) as line:
        waits = fastkv_cli.start("lock", "jobs/c", "--ttl", "1h", "--endpoints", one_node, "--", "echo", "never")
        assert next(line).kind == "put"
        waits.signal(signal.SIGTERM)
        assert (waits.finish(), waits.text) == (1, "")
        assert next(line).kind == "delete"


def test_a_name_may_look_like_an_option(one_node: str) -> None:
    for name in (("-5",), ("--", "--5")):
        assert run("lock", "--wait", "0", "--endpoints", one_node, *name, "--", "true").exit_code == 0
    assert "command not found" in run("lock", "a", "--", "no-such-command").stderr


@pytest.mark.long
def test_every_observer_sees_the_leader(one_node: str, fastkv_cli: Fastkv) -> None:
    asking = ("elect", "scheduler", "--endpoints", one_node)
    assert run(*asking).exit_code == 3
    leads = fastkv_cli.start("elect", "scheduler", "host 1", "--json", "--endpoints", one_node)
    told = json.loads(leads.wait_for("token"))
    assert (told["name"], told["leader"]) == ("scheduler", "host 1")
    assert run(*asking).stdout == "host 1\n"
    assert json.loads(run(*asking, "--json").stdout) == told
    leads.signal(signal.SIGTERM)
    assert leads.finish() == 0
    script = "echo $FASTKV_TOKEN; exit 4"
    after = fastkv_cli.start("elect", "scheduler", "host-2", "--endpoints", one_node, "--", "bash", "-c", script)
    assert after.finish() == 4
    assert int(after.text) > told["token"]


@pytest.mark.long
def test_the_command_is_terminated_and_killed_before_the_lock_can_expire(
    shared_node: Node, fastkv_cli: Fastkv
) -> None:
    """And so is what it has started: the output ends only when nobody has it any more."""
    locked = ("lock", "--ttl", "6s", "--timeout", "2", "--endpoints", shared_node.endpoint)
    stubborn = fastkv_cli.start(*locked, "jobs/b", "--", "bash", "-c", STUBBORN)
    obedient = fastkv_cli.start(*locked, "jobs/b2", "--", "bash", "-c", f"trap 'exit 5' TERM; ({STUBBORN}) & wait")
    stubborn.wait_for("begun")
    obedient.wait_for("begun")
    with paused(shared_node):
        stubborn.wait_for("told")
        assert (stubborn.finish(), obedient.finish()) == (128 + signal.SIGKILL, 5)
    stubborn.wait_for("error: ")
    obedient.wait_for("error: ")


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL])
def test_a_command_does_not_outlive_the_lock_holder(
    one_node: str, fastkv_cli: Fastkv, how: signal.Signals
) -> None:
    script = "trap 'echo told; exit 3' TERM; echo begun; while :; do sleep 0.05; done"
    held = fastkv_cli.start("lock", f"jobs/{how}", "--endpoints", one_node, "--", "bash", "-c", script)
    held.wait_for("begun")
    held.signal(how)
    assert held.finish() == (3 if how == signal.SIGTERM else -signal.SIGKILL)
    assert ("told" in held.lines) == (how == signal.SIGTERM)


@pytest.mark.parametrize("how", ["revoke", "delete", "replace"])
def test_the_command_is_killed_when_its_lock_is_taken_away(one_node: str, fastkv_cli: Fastkv, how: str) -> None:
    """The first keep-alive is due after 18 minutes, so only the watch can notice."""
    locked = ("lock", f"jobs/{how}", "--ttl", "1h", "--endpoints", one_node)
    held = fastkv_cli.start(*locked, "--", "bash", "-c", STUBBORN)
    held.wait_for("begun")
    key = f"fastkv/lock/jobs/{how}#held/0"
    with connect(one_node) as kv:
        if how == "revoke":
            kv.revoke(kv.get(key).lease)
        elif how == "delete":
            kv.delete(key)
        else:
            kv.put(key, "another holder")
    assert held.finish() == 128 + signal.SIGKILL
    held.wait_for("error: ")
