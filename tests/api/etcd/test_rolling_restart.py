"""A rolling restart under gRPC load loses and repeats no write, and ends no login."""

from __future__ import annotations

import contextlib
import itertools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import grpc
import pytest

from fastkv.api.etcd import auth
from fastkv.chaos.etcd_adapter import NOT_DONE_ERRORS
from tests.api.etcd.client import TIMEOUT_S
from tests.api.etcd.secure import PASSWORD, connect, error_of, log_in, secure_nodes
from tests.framework.cluster import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(300)]

NODES = 3
WRITERS_PER_NODE = 2
RETRY_DELAY_S = 0.02


class Writer:
    """Puts new keys through one node. It repeats a put only if the error guarantees that the put was not done."""

    def __init__(self, client, token, name):
        self.client, self.token, self.name = client, token, name
        self.revisions, self.unknown = {}, set()

    def run(self, stopping):
        numbers = itertools.count()
        key = None
        while not stopping.is_set():
            key = key or b"k/%d/%d" % (self.name, next(numbers))
            try:
                response = self.client.call("KV/Put", [("token", self.token)], key=key, value=key)
            except grpc.RpcError as error:
                if error.details() not in {*NOT_DONE_ERRORS, auth.OLD_REVISION.text}:
                    if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
                        raise       # for example, the token was rejected
                    self.unknown.add(key)
                    key = None
                stopping.wait(RETRY_DELAY_S)
            else:
                self.revisions[key] = response.header.revision
                key = None


def wait_for_writes(writers, futures):
    wanted = [len(writer.revisions) + 20 for writer in writers]

    def have_written():
        for future in futures:
            if future.done():
                future.result()
        return all(len(writer.revisions) >= count for writer, count in zip(writers, wanted, strict=True))

    eventually(have_written, within_s=TIMEOUT_S, what="writes through every node")


def test_writes_and_a_login_survive_a_rolling_restart(tmp_path):
    (tmp_path / "admin").write_text(f"admin:{PASSWORD}")
    settings = {"enabled": True, "admin_file": str(tmp_path / "admin")}
    with secure_nodes(tmp_path, NODES, auth=settings) as nodes, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(nodes, number)) for number in range(NODES)]
        for client in clients:
            login_error = partial(error_of, client, "Auth/Authenticate", name="admin", password=PASSWORD)
            eventually(lambda error=login_error: not error(), within_s=TIMEOUT_S, what="the administrator")
        token = log_in(clients[0], "admin")
        writers = [Writer(client, token, name) for name, client in enumerate(clients * WRITERS_PER_NODE)]
        stopping = threading.Event()
        pool = stack.enter_context(ThreadPoolExecutor(len(writers)))
        stack.callback(stopping.set)
        futures = [pool.submit(writer.run, stopping) for writer in writers]
        wait_for_writes(writers, futures)
        for process in nodes.processes:
            process.terminate()
            assert process.wait(TIMEOUT_S) == 0
            stack.callback(stack.enter_context(subprocess.Popen(process.args)).kill)
            wait_for_writes(writers, futures)
        stopping.set()
        for future in futures:
            future.result()

        acknowledged = {key: revision for writer in writers for key, revision in writer.revisions.items()}
        unknown = {key for writer in writers for key in writer.unknown}
        for client in clients:
            stored = client.call("KV/Range", [("token", token)], key=b"k/", range_end=b"k0").kvs
            assert {item.key: item.mod_revision for item in stored if item.key not in unknown} == acknowledged
            assert [item for item in stored if item.version != 1 or item.value != item.key] == []
