"""Run proxies that add a fixed delay between all nodes, using `fastkv.chaos.injection.proxy`.

    python -m bench.cluster.delay_proxy --delay-ms 5 node-1=9101:9001 node-2=9102:9002

For each node, the proxy listens on the first port and forwards to the second.
"""

import argparse
import asyncio
import signal
import sys
from collections.abc import Iterable
from itertools import product

from fastkv.chaos.injection.proxy import Links, Rule, precise_loop


def main() -> int:
    """Run until SIGTERM."""
    parser = argparse.ArgumentParser(prog="python -m bench.cluster.delay_proxy", description=__doc__)
    parser.add_argument("--delay-ms", type=float, required=True, help="one-way delay between any two nodes")
    parser.add_argument("--sources", help="delay only what these nodes send, with commas (default: all)")
    parser.add_argument("nodes", nargs="+", type=_node, metavar="NODE=PORT:PORT")
    options = parser.parse_args()
    with asyncio.Runner(loop_factory=precise_loop) as runner:
        nodes = dict(options.nodes)
        runner.run(serve(nodes, options.sources.split(",") if options.sources else nodes, options.delay_ms / 1000))
    return 0


def _node(text: str) -> tuple[str, tuple[int, int]]:
    name, _, ports = text.partition("=")
    listening, _, own = ports.partition(":")
    return name, (int(listening), int(own))


async def serve(nodes: dict[str, tuple[int, int]], sources: Iterable[str], delay_s: float) -> None:
    """Run the proxies until SIGTERM."""
    links = Links(nodes)
    for source, target in product(sources, nodes):
        links.set(source, target, Rule(delay_s=delay_s))
    await links.start()
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    await stopped.wait()
    await links.close()


if __name__ == "__main__":
    sys.exit(main())
