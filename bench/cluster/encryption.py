"""Measure the cost of TLS and authentication.

    python -m bench.cluster.encryption

Four configurations are measured in turn, each adding to the previous one: an *open* cluster; *peer TLS* between the
nodes, which authentication requires; *authenticated* clients; and clients whose connections are also *encrypted*.

Each ratio is the median of many short rounds, because the speed of a shared machine changes within seconds. All gets
run before the puts, whose checkpoints would disturb the next measurement.
"""

import statistics
import sys
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from operator import truediv
from pathlib import Path
from typing import Any

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from fastkv._core.loadgen.workload import Workload
from fastkv.client.tls import encode_credentials
from fastkv.loadgen import runner
from fastkv.loadgen.tls import LoadTls
from fastkv.net.ca import SHARED_CERT_NAME, CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE

KEYS = 100_000
PASSWORD = "benchmark password"
FILES = {"ca": "ca.crt", "cert": f"{SHARED_CERT_NAME}.crt", "key": f"{SHARED_CERT_NAME}.key"}
LOADS = ("get", "put")
KINDS = ("open", "peer TLS", "authenticated", "encrypted")
RATIOS = (("authenticated", "peer TLS"), ("encrypted", "open"))


def main() -> int:
    """Print a row for each load."""
    parser = common.make_parser("encryption", __doc__, rounds=12)
    parser.add_argument("--seconds", type=float, default=0.3, help="duration of each load (default: %(default)s)")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS, help="(default: both)")
    options = parser.parse_args()
    with common.record_results(options) as results, ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "admin").write_text(f"admin:{PASSWORD}\n")
        settings: dict[str, Any] = {
            "tls": create_certificates(directory),
            "auth": {"enabled": True, "admin_file": f"{directory}/admin"},
        }
        credentials = encode_credentials("admin", PASSWORD, "")
        client_options: dict[str, Mapping[str, Any]] = {
            "open": {},
            "peer TLS": {},
            "authenticated": {"credentials": credentials},
            "encrypted": {"credentials": credentials, "tls": LoadTls(f"{directory}/ca.crt")},
        }
        clear = stack.enter_context(running("open", options.data_dir))
        secured = stack.enter_context(running("secured", options.data_dir, settings=settings, credentials=credentials))
        peer_tls = stack.enter_context(running("peer-tls", options.data_dir, settings={"tls": settings["tls"]}))
        clusters = {"open": clear, "peer TLS": peer_tls, "authenticated": secured, "encrypted": secured}
        for kind in ("open", "peer TLS", "authenticated"):
            runner.fill(clusters[kind].leader().endpoint, keys=KEYS, **client_options[kind])
        found: dict[str, dict[str, list[float]]] = {}
        results["throughput"] = found
        for operation in options.loads:
            for number in range(options.rounds):
                for kind in KINDS if number % 2 else reversed(KINDS):
                    speed = _speed(clusters[kind], operation, options.seconds, client_options[kind])
                    found.setdefault(operation, {}).setdefault(kind, []).append(speed)
    print(_table(found))
    return 0


def create_certificates(directory: Path) -> dict[str, Any]:
    """Return the `tls` settings of nodes that also accept plaintext."""
    CertificateAuthority.create(directory, "benchmark", days=1).node("bench", WILDCARD_NODE, [], days=1)
    return {"required": False, **{name: f"{directory}/{file}" for name, file in FILES.items()}}


def _table(found: Mapping[str, Mapping[str, list[float]]]) -> str:
    head = [*(f"{kind} /s" for kind in KINDS), *(f"{one} ÷ {other}" for one, other in RATIOS)]
    lines = [f"| c64x16 | {' | '.join(head)} |", "|---|" + "---:|" * len(head)]
    for operation, speeds in found.items():
        row = [f"{statistics.median(speeds[kind]):,.0f}" for kind in KINDS]
        ratios = [map(truediv, speeds[one], speeds[other], strict=True) for one, other in RATIOS]
        row += [f"{statistics.median(each):.2f}" for each in ratios]
        lines.append(f"| {operation} | {' | '.join(row)} |")
    return "\n".join(lines)


def _speed(nodes: Nodes, operation: str, seconds: float, client_options: Mapping[str, Any]) -> float:
    result = runner.run(
        nodes.leader().endpoint, Workload({operation: 1}, keys=KEYS, value_bytes=128), connections=64, depth=16,
        count=runner.UNLIMITED_COUNT, max_seconds=seconds, **client_options,
    )  # fmt: skip
    return float(result["throughput"])


if __name__ == "__main__":
    sys.exit(main())
