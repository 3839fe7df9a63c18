"""Starts clusters for chaos runs, and tells whether they can use network namespaces."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest import mock

from fastkv.chaos import namespaces
from fastkv.chaos.cluster import Cluster, settings
from fastkv.chaos.network import PrerequisiteError, ProxyNetwork
from tests.framework.cluster import TOLERANT_ELECTION_MS

NAMES = ["node-1", "node-2", "node-3"]
LIMIT_S = 60.0


def tolerant_settings(log_bytes: int) -> dict[str, dict[str, Any]]:
    """Return the settings of a chaos run, with an election timeout that a busy machine cannot trip."""
    sections = settings(log_bytes)
    sections["raft"]["election_timeout_ms"] = TOLERANT_ELECTION_MS
    return sections


def with_cluster(directory: Path, act: Callable[[Cluster], Awaitable[None]]) -> None:
    """Three nodes behind proxies, and what a test does with them."""

    async def run() -> None:
        network = ProxyNetwork(NAMES)
        with mock.patch("fastkv.chaos.cluster.settings", tolerant_settings):
            cluster = Cluster(directory, network)
        try:
            await network.start()
            await cluster.start()
            await act(cluster)
        finally:
            cluster.kill_all()
            await network.close()

    asyncio.run(run())


def _why_not() -> str:
    try:
        namespaces.check()
    except PrerequisiteError as missing:
        return str(missing)
    tried = subprocess.run(["unshare", "--net", "true"], capture_output=True, text=True, check=False)
    return "" if tried.returncode == 0 else f"cannot create a network namespace: {tried.stderr.strip()}"


WHY_NOT = _why_not()
