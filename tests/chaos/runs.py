"""The record of a run without violations."""

from fastkv.chaos.checks.convergence import Convergence
from fastkv.chaos.run_record import InjectedFault, LeaderKill, LeaderPeriod, RunRecord
from fastkv.chaos.workloads.workload import OperationSample


def good() -> RunRecord:
    """Twenty seconds in which all went well, made by hand."""
    return RunRecord(
        "random-failures", 1, ["node-1", "node-2", "node-3"], "proxies",
        seconds=20.0,
        samples=[OperationSample("all", "put", t / 10, t / 10 + 0.005, "ok") for t in range(200)],
        injected=[
            InjectedFault(kind, "node-1", t, t + 1, 0, True)
            for t, kind in enumerate(("kill-leader", "split", "one-way"))
        ],
        kills=[LeaderKill(2.0, 3.0)],
        leaders=[LeaderPeriod(0.0, "node-1", 1), LeaderPeriod(2.1, "", 0), LeaderPeriod(2.3, "node-2", 2)],
        overlapping=100,
        convergence=Convergence(leader="node-2", acknowledged=100, keys=100),
        linearizable=True,
    )  # fmt: skip
