"""The `fastkv` command, changed only to start `fake_node.py` instead of `fastkv serve`."""

from __future__ import annotations

import sys
from pathlib import Path

from fastkv.cli import main
from fastkv.cli.local_cluster.plan import ClusterPlan

real_command = ClusterPlan.command


def fake_command(self: ClusterPlan, node_id: str) -> list[str]:
    """Replace `python -m fastkv serve OPTIONS` with `python fake_node.py OPTIONS`."""
    command = real_command(self, node_id)
    assert command[:4] == [sys.executable, "-m", "fastkv", "serve"]
    return [sys.executable, str(Path(__file__).with_name("fake_node.py")), *command[4:]]


if __name__ == "__main__":
    ClusterPlan.command = fake_command  # type: ignore[method-assign]
    main()
