"""Print for how many seconds each client stops writing when the leader fails. Run this on a quiet machine.

    python -m tests.redis.clients [killed] [stopped] [frozen]
"""

import sys
import tempfile
from pathlib import Path

from tests.framework.cluster import FAST_ELECTIONS
from tests.redis.clients.guide import ROWS, RUNS_CLIENT
from tests.redis.clients.scenario import FAULTS, writing_clients


def main(faults: list[str]) -> None:
    if not set(faults) <= set(FAULTS):
        sys.exit(__doc__)
    lines = {row: f"{row!s:46}" for row in ROWS if row.test == RUNS_CLIENT}
    for fault in faults:
        with (
            tempfile.TemporaryDirectory() as directory,
            writing_clients(Path(directory), lines, extra=FAST_ELECTIONS) as scenario,
        ):
            scenario.fail_leader(fault)
            for row in lines:
                lines[row] += f"{scenario.wait_until_resumed(row):9.1f}"
    print(" " * 46 + "".join(f"{fault:>9}" for fault in faults), *lines.values(), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:] or list(FAULTS))
