"""Measures the console's time to first paint and its transfer size: `python -m tests.console.paint [N]`.

It starts a node on loopback and uses a new browser context for each of N page loads, so that nothing is cached.
"""

import statistics
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from fastkv.api.http.browser.console import FILES
from tests.console.browser import Browser
from tests.framework.cluster import Node, eventually, running_cluster

PAINT = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime"
RECEIVED = (
    "[...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')]"
    ".filter(e => e.name.includes('/console')).reduce((sum, e) => sum + e.transferSize, 0)"
)


def look(browser: Browser, node: Node) -> tuple[float, int]:
    """Load the page, and return the milliseconds to first paint and the bytes received, including headers."""
    page = browser.open()
    page.go(f"http://127.0.0.1:{node.http_port}/console")
    page.until_text("#live", "Live")
    paint = eventually(lambda: page.js(PAINT), within_s=60, what="a paint")
    received = page.js(RECEIVED)
    page.close()
    return paint, received


def main(looks: int) -> None:
    """Measure `looks` page loads and print the results."""
    with (
        tempfile.TemporaryDirectory() as name,
        running_cluster(Path(name), 1) as (node,),
        closing(Browser(Path(name))) as browser,
    ):
        look(browser, node)         # warm up, to exclude the browser's startup
        paints, received = zip(*(look(browser, node) for _ in range(looks)), strict=True)
    listed = ", ".join(f"{paint:.0f}" for paint in sorted(paints))
    print(f"first paint: median {statistics.median(paints):.0f} ms of {listed}")
    print(f"files: {len(FILES)}, {sum(len(file.content) for file in FILES.values())} bytes; received: {received[0]}")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 9)
