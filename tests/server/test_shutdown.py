"""What the loop has scheduled for a node that has stopped does nothing more."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.framework.in_process import serving_node


def test_no_pump_reaches_a_closed_log(tmp_path: Path) -> None:
    async def live() -> None:
        async with serving_node(tmp_path) as served:
            served.runtime.stop()
        node = served.runtime.node
        pumps = node.idle.pumps
        node.campaign()
        await asyncio.sleep(0)      # resumes after the callbacks that are already scheduled
        assert node.idle.pumps == pumps

    asyncio.run(live())
