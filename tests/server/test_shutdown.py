"""What the loop has scheduled for a node that has stopped does nothing more."""

import asyncio
from pathlib import Path

from tests.framework.in_process import serving_node


def test_no_iteration_reaches_a_closed_log(tmp_path: Path) -> None:
    async def live() -> None:
        async with serving_node(tmp_path) as served:
            served.runtime.stop()
        node = served.runtime.node
        iterations = node.idle.iterations
        node.peers.campaign()
        await asyncio.sleep(0)      # resumes after the callbacks that are already scheduled
        assert node.idle.iterations == iterations

    asyncio.run(live())
