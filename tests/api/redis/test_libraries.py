"""What libraries do with scripts and transactions, by redis-py over a socket."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import Redis
from redis.exceptions import LockNotOwnedError, WatchError


@pytest.fixture
def client(served):
    with Redis("127.0.0.1", served.port) as client:
        yield client


@pytest.mark.usefixtures("frozen_clock")
def test_a_lock(client: Redis) -> None:
    mine, other = client.lock("job", timeout=10), client.lock("job", timeout=10, blocking=False)
    assert mine.acquire()
    assert not other.acquire()
    assert mine.extend(20)
    assert 25_000 < client.pttl("job") <= 30_000
    assert mine.reacquire()
    client.set("job", "somebody else's")
    with pytest.raises(LockNotOwnedError):
        mine.release()
    client.delete("job")
    with client.lock("job", timeout=10):
        assert client.exists("job")
    assert not client.exists("job")


def test_a_pipeline_of_thousands_is_one_transaction(client: Redis) -> None:
    with client.pipeline() as pipe:
        for number in range(5000):
            pipe.set(f"key:{number}", number)
        pipe.incr("key:7")
        assert (pipe.execute())[-2:] == [True, 8]
    assert client.mget([f"key:{number}" for number in range(5000)]) == [
        b"%d" % (8 if number == 7 else number) for number in range(5000)
    ]
    assert client.delete(*(f"key:{number}" for number in range(5000))) == 5000


def test_a_watched_key_that_changes(client: Redis) -> None:
    client.set("stock", 5)
    with client.pipeline() as pipe:
        pipe.watch("stock")
        left = int(pipe.get("stock"))
        client.decr("stock")
        pipe.multi()
        pipe.set("stock", left - 1)
        with pytest.raises(WatchError):
            pipe.execute()

    def take(pipe) -> None:
        left = int(pipe.get("stock"))
        pipe.multi()
        pipe.set("stock", left - 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(client.transaction, [take] * 4, ["stock"] * 4))
    assert client.get("stock") == b"0"
