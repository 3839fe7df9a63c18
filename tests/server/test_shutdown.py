"""What the loop has scheduled for a node that has stopped does nothing more."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fastkv.chaos.ports import free_ports
from fastkv.config import load_config
from fastkv.server.runtime import Runtime
from fastkv.storage.directory import DataDirectory


@pytest.mark.interpreted
def test_no_pump_reaches_a_closed_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    turns: list[str] = []
    raft_port, http_port = free_ports(2)
    flags = {"data_dir": tmp_path, "raft_port": raft_port, "http_port": http_port}
    config = load_config(None, {}, flags)

    async def live() -> None:
        with DataDirectory.open(config.data_dir, cluster=config.cluster.name, node_id=config.node_id) as directory:
            runtime = Runtime(config, directory)
            await runtime.start()
            await runtime.close()
            monkeypatch.setattr(runtime.node, "pump", lambda: turns.append("a turn"))
            runtime.node.campaign()
            await asyncio.sleep(0)      # resumes after the callbacks that are already scheduled

    asyncio.run(live())
    assert turns == []
