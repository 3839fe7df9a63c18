"""Clients in forked processes and beside green threads: they work there, or say at once what to do."""

import asyncio
import gc
import importlib.util
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import get_context

import pytest

import fastkv
from fastkv._core.codes import Opcode
from fastkv.client import AsyncClient
from tests.client.forks import LIMIT_S, ended
from tests.client.relay import (
    Relay,
)
from tests.framework.cluster import eventually


def test_a_child_uses_its_parent_s_client(node: Relay) -> None:
    with fastkv.connect(node.address) as kv:
        kv.put("n", "0")

        def count() -> None:
            assert [kv.incr("n") for _ in range(3)]

        children = [get_context("fork").Process(target=count) for _ in range(3)]
        for child in children:
            child.start()
        assert kv.incr("n")
        for child in children:
            child.join(LIMIT_S)
        assert [child.exitcode for child in children] == [0, 0, 0]
        assert kv.get("n").text == "10"


def test_a_child_that_drops_the_client_leaves_the_parent_s_alone(node: Relay) -> None:
    clients = [fastkv.connect(node.address)]

    def drop() -> None:
        clients.clear()
        gc.collect()

    assert ended(drop) == 0
    assert clients[0].put("k", "v")
    clients.pop().close()


def test_what_the_parent_closes_is_closed_while_the_child_lives(node: Relay) -> None:
    kv = fastkv.connect(node.address)
    kv.put("k", "v")
    read_end, write_end = os.pipe()
    child = get_context("fork").Process(target=lambda: os.write(write_end, b"!") and signal.pause())
    child.start()
    try:
        os.read(read_end, 1)
        kv.close()
        eventually(lambda: not node.links, within_s=LIMIT_S, what="the node has seen the end")
        assert child.is_alive()
    finally:
        child.kill()
        child.join()


def test_a_closed_client_is_closed_in_a_child_too(node: Relay) -> None:
    kv = fastkv.connect(node.address)
    kv.close()

    def use() -> None:
        with pytest.raises(fastkv.ClientClosed):
            kv.get("k")

    assert ended(use) == 0


@pytest.mark.integration
def test_a_fork_while_other_threads_call(node: Relay) -> None:
    with fastkv.connect(node.address) as kv, ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(kv.put, f"k{i}", "v") for i in range(500)]
        assert [ended(lambda: kv.get("k")) for _ in range(5)] == [0] * 5
        assert all(call.result() for call in calls)


SCRIPT = """
import os, sys, fastkv
kv = fastkv.connect(sys.argv[1])
kv.put("k", "v")
child = os.fork()
if child == 0:
    sys.exit(3)
print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), kv.get("k").text)
kv.close()
"""


def test_a_child_that_never_uses_the_client_ends_as_any_script(node: Relay) -> None:
    # Not `-X dev`, which also reports the slow callbacks of a busy machine.
    command = [sys.executable, "-W", "default", "-W", "ignore::DeprecationWarning", "-c", SCRIPT, node.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=True)
    assert (done.stdout, done.stderr) == ("3 v\n", "")


async def test_using_a_client_on_another_event_loop_is_an_error(node: Relay, kv: AsyncClient) -> None:
    def elsewhere() -> None:
        with pytest.raises(RuntimeError, match="create one per loop"):
            asyncio.run(kv.get("k"))

    await asyncio.to_thread(elsewhere)
    assert not node.received(Opcode.GET)
    assert not (await kv.get("k")).exists


GREEN = {
    "gevent": "from gevent import monkey; patch = monkey.patch_all",
    "eventlet": "import eventlet; patch = eventlet.monkey_patch",
}
USES = "kv = fastkv.connect(sys.argv[1]); print(kv.put('k', 'v')); kv.close()"


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("package", GREEN)
@pytest.mark.parametrize(
    ("order", "answer"),
    [
        ("patch(); import fastkv; " + USES, "needs real threads"),
        ("import fastkv; patch(); " + USES, "needs real threads"),
        ("import fastkv; kv = fastkv.connect(sys.argv[1]); patch(); kv.put('k', 'v')", "needs real threads"),
        ("patch(thread=False); import fastkv; " + USES, ""),
    ],
    ids=["patched first", "patched later", "patched under way", "threads left alone"],
)
def test_green_threads_are_refused_immediately(node: Relay, package: str, order: str, answer: str) -> None:
    if importlib.util.find_spec(package) is None:
        pytest.skip(f"{package} is not installed")
    script = f"import os, sys\n{GREEN[package]}\ntry:\n    {order}\nexcept RuntimeError as error:\n    print(error)\n"
    # An exit without clean-up: what a package does to threads that run already is its own affair.
    command = [sys.executable, "-W", "ignore", "-c", script + "sys.stdout.flush(); os._exit(0)", node.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=True)
    assert answer in done.stdout if answer else done.stdout == f"{node.base + 1}\n"
