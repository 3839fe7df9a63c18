"""The compiled load generator. `drive` blocks without holding the GIL, and returns a dictionary:

* `count`: responses; `ok`: successes; `missing`: GETs whose key does not exist; `errors`: the rest, by status name
* `lost`: in flight on a connection that broke; `unanswered`: still in flight five seconds after the end of the run;
  `unsent`: in open-loop mode, due before the end of the run but never sent because no slot was free
* `unexpected`: responses that match no request (must be 0); `forwarded`: responses relayed by a follower
* `seconds`: from the first request to the last response; `throughput`: ok and missing responses per second
* `latency_us`: p50, p90, p99, p999, mean and max in microseconds; `curve_us`: pairs of percentile and microseconds, as
  HdrHistogram plots them; `operations`: `count` and `latency_us` for each kind of operation that occurred
* `cpu_seconds`: the generator's own CPU time; `cpu_share`: that time divided by `seconds`

`fastkv.loadgen.runner` opens the sockets and documents the parameters.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol, type_check_only

from fastkv._core.loadgen.histogram import Histogram
from fastkv._core.loadgen.workload import Workload

@type_check_only
class Connected(Protocol):
    def fileno(self) -> int: ...

class _Generator: ...

def drive(
    sockets: Sequence[Connected],
    workload: Workload,
    *,
    depth: int = 1,
    count: int = 10_000,
    rate: float | None = None,
    max_seconds: float = 60.0,
    seed: int = 1,
    on_progress: Callable[[int], object] | None = None,
    latencies: Histogram | None = None,
    generator: _Generator | None = None,
) -> dict[str, Any]: ...
