"""The time from sending a put until a watcher has its event. The watchers are spread over all nodes."""

import selectors
import time
from collections import Counter
from contextlib import ExitStack, closing

from bench.compare.system import BenchmarkError
from bench.etcd_api.connection import TIMEOUT_S, Connection
from bench.etcd_api.stores import Store
from fastkv.api.etcd.schema import METHODS, pb

WATCHES_PER_STREAM = 10
PAUSE_S = 0.002


def p99_ms(store: Store, watchers: int, seconds: float, *, one_key: bool) -> float:
    """Put one key at a time, and return the p99 latency of the events. Raises BenchmarkError if one is wrong.

    With `one_key`, every watcher receives every put. Otherwise each watcher has its own key.
    """
    run = time.monotonic_ns()       # new keys, because a follower may still be applying the previous round
    keys = [b"watch/%d/%d" % (run, 0 if one_key else number) for number in range(watchers)]
    watchers_of = Counter(keys)
    latencies: list[float] = []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for number, start in enumerate(range(0, watchers, WATCHES_PER_STREAM)):
            connection = stack.enter_context(closing(Connection(store.urls[number % len(store.urls)])))
            selector.register(connection.socket, selectors.EVENT_READ, connection)
            requests = [pb.WatchRequest(create_request={"key": key}) for key in keys[start:][:WATCHES_PER_STREAM]]
            connection.call(METHODS["Watch/Watch"].path, [r.SerializeToString() for r in requests], half_close=False)
        created = [pb.WatchResponse.FromString(message) for _, message in _receive(selector, watchers)]
        if not all(response.created and not response.canceled for response in created):
            raise BenchmarkError(f"{store.name} refused a watch")
        writer = stack.enter_context(closing(Connection(store.leader_url())))
        deadline, number = time.perf_counter() + seconds, 0
        while not number or time.perf_counter() < deadline:
            key, value = keys[number % watchers], b"%0128d" % number
            put = pb.PutRequest(key=key, value=value).SerializeToString()
            sent = time.perf_counter()
            writer.call(METHODS["KV/Put"].path, [put], half_close=True)
            for arrived, message in _receive(selector, watchers_of[key]):
                if [event.kv.value for event in pb.WatchResponse.FromString(message).events] != [value]:
                    raise BenchmarkError(f"a watcher on {store.name} received a wrong event")
                latencies.append(arrived - sent)
            while not writer.receive():
                pass
            number += 1
            time.sleep(PAUSE_S)
    return sorted(latencies)[len(latencies) * 99 // 100] * 1000


def _receive(selector: selectors.BaseSelector, count: int) -> list[tuple[float, bytes]]:
    """Wait for `count` messages, and return each with the time of its arrival."""
    received: list[tuple[float, bytes]] = []
    while len(received) < count:
        if not (ready := selector.select(TIMEOUT_S)):
            raise BenchmarkError(f"timed out after {len(received)} of {count} watch responses")
        for registered, _ in ready:
            messages = registered.data.receive()
            now = time.perf_counter()
            received += [(now, message) for message in messages]
    return received
