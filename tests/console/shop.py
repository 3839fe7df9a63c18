"""The data and the traffic of a small shop. `python -m tests.console.shop` takes the manual's screenshots of it."""

import json
import random
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import redis

from tests.console.actions import SETTLED, opened, run_command
from tests.console.browser import Browser, Page
from tests.framework.cluster import Node, eventually, running_cluster

VIEWS = {
    "overview": ("overview", "#problems", "quota"),
    "tree": ("keys?q=bull:mail:", "#list", "wait"),
    "stream": ("keys?key=bull:mail:events&order=desc", "#value", "oldest pending"),
    "hash": ("keys?key=bull:mail:7", "#value", "order-shipped"),
    "list": ("keys?key=celery", "#value", "shop.tasks"),
    "string": ("keys?key=config/checkout", "#value", "currency"),
    "command": ("command", "#transcript", "order-shipped"),
    "slowlog": ("diagnosis?report=slowlog", "#report", "leaderboard"),
    "hotkeys": ("diagnosis?report=hotkeys", "#report", "bull:mail:wait"),
    "usage": ("diagnosis?report=usage", "#report", "session:"),
    "clients": ("diagnosis?report=clients", "#report", "checkout"),
    "cluster": ("cluster", "#members", "Leader"),
}
"""The address of each state of the console, and an element and its text once that has loaded."""
SLOW_SCRIPTS = {
    "for i = 1, 500 do redis.call('zrange', KEYS[1], 0, -1) end": "leaderboard",
    "for i = 1, 200 do redis.call('xrange', KEYS[1], '-', '+') end": "bull:mail:events",
}


@contextmanager
def running_shop(directory: Path) -> Iterator[tuple[Node, redis.Redis]]:
    """Start three nodes with queues, sessions and a cache. Yield one node, and a client."""
    with running_cluster(directory, settings={"cluster": {"name": "shop"}, "console": {"writes": True}}) as cluster:
        node = cluster.leader()
        with redis.Redis(port=node.raft_port, client_name="checkout", socket_timeout=60) as client:
            fill(client.pipeline(transaction=False), random.Random(1))
            for quota in {"db": 1, "bytes": "4MiB", "policy": "allkeys-lru"}, {"db": 2, "bytes": "1MiB"}:
                assert node.request("POST", "/cluster/quotas", json.dumps(quota).encode())[0] == 200
            for script, key in SLOW_SCRIPTS.items():
                client.eval(script, 1, key)
            yield node, client


def fill(pipe: redis.client.Pipeline, drawn: random.Random) -> None:
    for queue, count in ("mail", 300), ("invoices", 40):
        for job in range(1, count + 1):
            data = json.dumps({"to": f"customer{job}@example.com", "order": 48000 + job})
            pipe.hset(f"bull:{queue}:{job}", mapping={"name": "order-shipped", "data": data, "opts": '{"attempts":3}'})
            pipe.xadd(f"bull:{queue}:events", {"event": "added", "jobId": job, "data": data})
            pipe.lpush(f"bull:{queue}:{'wait' if job > 4 else 'active'}", job).incr(f"bull:{queue}:id")
        pipe.zadd(f"bull:{queue}:failed", {"2": 1}).hset(f"bull:{queue}:meta", "version", "5")
    pipe.xgroup_create("bull:mail:events", "audit", 0).xreadgroup("audit", "worker-1", {"bull:mail:events": ">"}, 1)
    for number in range(1200):
        task = uuid.UUID(int=drawn.getrandbits(128))
        pipe.set(f"session:{task.hex}", "{}", ex=1800).zadd("leaderboard", {f"user:{number}": number})
        if number < 150:
            pipe.lpush("celery", json.dumps({"headers": {"task": "shop.tasks.resize", "id": str(task)}}))
            pipe.set(f"celery-task-meta-{task}", '{"status": "SUCCESS"}', ex=86400)
    pipe.set("config/checkout", '{"currency":"EUR","methods":["card","invoice"]}').set("config/banner", "Sale")
    pipe.set("lock:nightly-report", "worker-2", ex=900)
    for db, count in (1, 240), (2, 97):
        pipe.select(db).mset({f"page:/products/{number}": "x" * 10_000 for number in range(count)})
    pipe.select(0).execute()


def shop_for_a_moment(client: redis.Redis) -> None:
    for _ in range(random.randrange(3, 9)):
        client.get("config/checkout"), client.get("config/banner"), client.lmove("bull:mail:wait", "bull:mail:wait")
    time.sleep(0.02)


def visit(page: Page, node: Node, client: redis.Redis, name: str) -> None:
    """Show one of VIEWS while the shop has customers."""
    route, selector, text = VIEWS[name]

    def has_loaded() -> bool:
        shop_for_a_moment(client)
        if name == "hotkeys" and "As of" in page.text("#report-note") and text not in page.text(selector):
            page.click("#rerun")        # it has counted before the first customer
        return text in page.text(selector)

    opened(page, node, route)
    for line in ("HGETALL bull:mail:7", "LLEN bull:mail:7", "TTL lock:nightly-report") if name == "command" else ():
        run_command(page, line)
    eventually(has_loaded, within_s=60, what=name)
    if route.startswith("keys"):
        page.until(f"{SETTLED} && !document.querySelector('#list').textContent.includes('+ keys')")


def main() -> None:
    images = Path(__file__).parents[2] / "docs" / "images"
    with (
        tempfile.TemporaryDirectory() as name, running_shop(Path(name)) as (node, client),
        closing(Browser(Path(name))) as browser,
    ):  # fmt: skip
        page = browser.open()
        for image, view, width in ("light", "stream", 1280), ("phone", "slowlog", 390), ("dark", "overview", 1280):
            quota = {"db": 2, "bytes": "1MiB" if view == "overview" else "2MiB"}      # only that picture has a problem
            assert node.request("POST", "/cluster/quotas", quota)[0] == 200
            page.resize(width, 800, phone=image == "phone")
            page.prefer(prefers_color_scheme="dark" if image == "dark" else "light")
            visit(page, node, client, view)
            while view == "overview" and page.js("performance.now()") < 300_000:      # the span of the charts
                shop_for_a_moment(client)
            page.screenshot(images / f"console-{image}.png")


if __name__ == "__main__":
    main()
