"""Clients that check each result, on a slot that stays and on one that moves, while others saturate the shards."""

import random
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv.chaos.local.ports import HOST
from tests.framework.clients import TIMEOUT_S
from tests.framework.cluster import eventually
from tests.redis.clients.writers import Writer
from tests.shards.deployment import HIGH, LOW, cluster_port

FILL = "for i = ARGV[1], ARGV[1] + 9999 do redis.call('zadd', KEYS[1], 0, string.format('%012d', i)) end"
FAILED = object()
TTL_MS = 700
MAX_REPEATS = 10
"""Pop recovery repeats a worker's latest jobs when its node dies or its slot moves."""
CLIENTS = {
    "redis-py": "RedisCluster('127.0.0.1', PORT)",
    "ioredis": "new Redis.Cluster([{host: '127.0.0.1', port: PORT}])",
    "Valkey GLIDE": "GlideClusterClient.create(GlideClusterClientConfiguration([NodeAddress('127.0.0.1', PORT)], "
    "request_timeout=60_000, advanced_config=AdvancedGlideClusterClientConfiguration(60_000)))",
}


def start_writers(deployment):
    """Start a process for each of the CLIENTS, and wait until it writes."""
    clients = {name: code.replace("PORT", str(cluster_port(deployment.seed))) for name, code in CLIENTS.items()}
    writers = [deployment.enter_context(Writer(name, code, deployment.directory)) for name, code in clients.items()]
    for writer in writers:
        writer.wait_for_writes()
    return writers


def fill_hot_set(deployment, members):
    with deployment.redis() as client:
        for first in range(0, members, 10_000):
            client.eval(FILL, 1, f"{HIGH}hot", first)


def increment_watched(client, key):
    connection = client.connection_pool.get_connection()        # a pipeline would hide the errors
    try:
        connection.send_command("WATCH", key)
        connection.read_response()
        connection.send_command("GET", key)
        value = int(connection.read_response() or 0) + 1
        for command in ["MULTI"], ["SET", key, value], ["EXEC"]:
            connection.send_command(*command)
            reply = connection.read_response()
        return reply and value
    finally:
        connection.disconnect()
        client.connection_pool.release(connection)


INCREMENTS = {
    "string": lambda client, key: client.incr(key),
    "script": lambda client, key: client.eval("return redis.call('hincrby', ARGV[1], 'n', 1)", 0, key),
    "hot": lambda client, key: client.zincrby(key, 1, "checked"),
    "watched": increment_watched,
}


class Caller(ExitStack):
    """Follows MOVED, and repeats nothing else. It counts the calls that may have been applied despite an error."""

    def __init__(self, source, errors):
        super().__init__()
        self._source, self._errors, self.unknown = source, errors, 0
        self._connect()

    def _connect(self, port=0):
        self.close()
        self.port = port or random.choice(list(self._source)).raft_port
        options = {"socket_timeout": TIMEOUT_S, "socket_connect_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
        self._client, self._is_connected = self.enter_context(redis.Redis(HOST, self.port, **options)), False

    def __call__(self, action, *arguments):
        try:
            self._is_connected = self._is_connected or self._client.ping()
            return action(self._client, *arguments)
        except redis.exceptions.MovedError as moved:
            self._connect(moved.port)
            return self(action, *arguments)
        except (redis.exceptions.ClusterDownError, redis.exceptions.TryAgainError, redis.exceptions.AskError):
            raise       # clients would repeat whole pipelines
        except (redis.ConnectionError, redis.ResponseError) as error:
            self._errors.append(error)
            self.unknown += self._is_connected and (type(error) is redis.ConnectionError or "UNCERTAIN" in str(error))
            self._connect()
            time.sleep(0.05)
            return FAILED


class Load:
    """Each worker is a generator that yields whether its last request has succeeded."""

    def __init__(self, deployment, source, members):
        self._deployment, self._source, self._members = deployment, source, members
        self.errors, self._successes, self._futures, self._stopped = [], Counter(), {}, threading.Event()

    @contextmanager
    def running(self):
        fill_hot_set(self._deployment, self._members)
        workers = dict.fromkeys(INCREMENTS, self._count)
        workers |= {"native": self._count_natively, "ttl": self._expire, "queue": self._pop, "bulk": self._saturate}
        with ThreadPoolExecutor(2 * len(workers)) as pool:
            try:
                for name, worker in workers.items():
                    for key in LOW + name, HIGH + name:
                        self._futures[key] = pool.submit(self._run, worker, key)
                self.wait_for_progress()
                yield self
                self.wait_for_progress()
            finally:
                self._stopped.set()
        for future in self._futures.values():
            future.result()
        with self._deployment.redis() as client:
            assert client.zcard(f"{HIGH}hot") == self._members + 1

    def _run(self, worker, key):
        with Caller(self._source, self.errors) as call:
            for has_succeeded in worker(call, key):
                self._successes[key] += has_succeeded
                if self._stopped.wait(0.005):
                    return

    def wait_for_progress(self):
        before = self._successes.copy()
        for key, future in self._futures.items():
            eventually(lambda key=key, future=future: self._successes[key] > before[key] + 1 or future.done(), what=key)
            assert not future.done(), future.result()

    def _count(self, call, key):
        last = acknowledged = 0
        while True:
            if has_succeeded := (value := call(INCREMENTS[key[3:]], key)) not in (FAILED, None):
                acknowledged += 1
                assert last < value <= acknowledged + call.unknown, f"{key} has lost or repeated a write"
                last = value
            yield has_succeeded

    def _count_natively(self, call, key):
        with self._deployment.client() as kv:
            while True:
                assert kv.incr(key) == self._successes[key] + 1
                yield True

    def _expire(self, call, key):
        while True:
            until = time.monotonic() + (TTL_MS - 20) / 1000
            if call(redis.Redis.psetex, key, TTL_MS, 1) is not FAILED:
                while call(redis.Redis.exists, key):
                    yield False
                assert time.monotonic() > until, f"{key} has expired early"
            yield True

    def _pop(self, call, key):
        pushed, popped, job, repeats = set(), set(), 0, 0
        # The workers' pool accepts no task once it waits for them to stop.
        with Caller(self._source, self.errors) as push, ThreadPoolExecutor(1) as popper:
            while job := job + 1:
                earlier, blocked = set(pushed), popper.submit(call, redis.Redis.blpop, key, 1)
                time.sleep(0.05)
                pushed |= set() if push(redis.Redis.rpush, key, job) is FAILED else {job}
                if (reply := blocked.result()) is not FAILED:
                    received = int(reply[1]) if reply else None
                    repeats += received in popped
                    assert repeats <= MAX_REPEATS, f"{key} has repeated {repeats} jobs"
                    popped |= {received} - {None}
                    skipped = [each for each in earlier - popped if each < (received or job)]
                    assert len(skipped) <= call.unknown, f"{key} has lost {skipped}"
                yield reply is not FAILED

    def _saturate(self, call, key):
        is_hot = key.startswith(HIGH)
        command = f"zincrby {HIGH}hot 1 __rand_int__" if is_hot else f"set {LOW}__rand_int__ x px 2000"
        while True:
            is_up = call(redis.Redis.exists, key) is not FAILED
            benchmark = f"redis-benchmark -q -p {call.port} -c 4 -P 16 -n 5000 -r {self._members} {command}".split()
            yield is_up and subprocess.run(["timeout", "10", *benchmark], capture_output=True).returncode == 0
