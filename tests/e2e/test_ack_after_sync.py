"""No client hears of a write before it is on the disks of a majority: seen from outside, in the nodes' system calls."""

import threading
from pathlib import Path

import pytest

from fastkv.client.addresses import Address
from tests.e2e import trace
from tests.e2e.acknowledgements import WRITES_EACH, ack_of, early_acks, key_of, write
from tests.framework.cluster import Cluster, eventually

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.needs("strace"),
]

WRITERS = 8
PATIENT = "raft: {election_timeout_ms: 3000, heartbeat_timeout_ms: 300}\n"
"""A traced node is many times slower than it is otherwise."""


def test_every_ack_comes_after_the_syncs_of_two_nodes(tmp_path: Path) -> None:
    with Cluster(tmp_path, extra=PATIENT) as cluster:
        outputs = {node.node_id: tmp_path / f"{node.node_id}.strace" for node in cluster}
        for node in cluster:
            node.start(wrap=trace.wrapping(outputs[node.node_id]))
        leader = cluster.leader()
        address = Address("127.0.0.1", leader.raft_port)
        failures: list[BaseException] = []

        def run(number: int) -> None:
            try:
                write(address, number * WRITES_EACH)
            except BaseException as error:
                failures.append(error)

        writers = [threading.Thread(target=run, args=(number,)) for number in range(WRITERS)]
        for writer in writers:
            writer.start()
        for writer in writers:
            writer.join()
        assert failures == []
        assert cluster.leader() is leader
        for node in cluster:
            node.stop()
    for output in outputs.values():
        eventually(lambda output=output: "+++ exited" in output.read_text()[-200:], within_s=60, what="the trace's end")
    traces = {name: trace.calls(output) for name, output in outputs.items()}
    assert early_acks(traces, leader.node_id, range(WRITERS * WRITES_EACH)) == []


# -- the eye itself ----------------------------------------------------------------------------------------------------


def hexadecimal(data: bytes) -> str:
    return "".join(f"\\x{byte:02x}" for byte in data)


def traced_node(directory: Path, name: str, *, write_at: float, sync_at: float, ack_at: float | None) -> Path:
    """The trace of a node that writes key 7, syncs, and acknowledges, each in 1 ms."""
    pieces = [hexadecimal(b"head"), hexadecimal(key_of(7) + b"value")]
    vectors = ", ".join(f'{{iov_base="{piece}", iov_len=1}}' for piece in pieces)
    events = [
        (write_at, f"11 {write_at:.6f} pwritev(9, [{vectors}], 2, 4096) = 40 <0.001000>"),
        (sync_at, f"11 {sync_at:.6f} fdatasync(9 <unfinished ...>"),
        (sync_at + 0.001, f"11 {sync_at + 0.001:.6f} <... fdatasync resumed>) = 0 <0.001000>"),
    ]
    if ack_at is not None:
        ack = hexadecimal(b"\x08\0\0\0" + ack_of(7))
        events.append((ack_at, f'10 {ack_at:.6f} sendto(12, "{ack}", 24, MSG_NOSIGNAL, NULL, 0) = 24 <0.000010>'))
    path = directory / f"{name}.strace"
    path.write_text("\n".join(text for _, text in sorted(events)) + "\n10 99.000000 +++ exited with 0 +++\n")
    return path


@pytest.mark.parametrize(
    ("leader_sync", "follower_sync", "ack", "early"),
    [
        (1.010, 1.010, 1.020, []),
        (1.010, 1.050, 1.020, [7]),     # only its own disk has it
        (1.050, 1.060, 1.020, [7]),     # no disk has it
        (1.0195, 1.010, 1.020, [7]),    # its own sync has begun, and not ended
        (1.0005, 1.010, 1.020, [7]),    # its own sync began before the write had ended: it does not count
    ],
)
def test_an_early_ack_would_be_seen(
    tmp_path: Path, leader_sync: float, follower_sync: float, ack: float, early: list[int]
) -> None:
    paths = {
        "leader": traced_node(tmp_path, "leader", write_at=1.0, sync_at=leader_sync, ack_at=ack),
        "follower": traced_node(tmp_path, "follower", write_at=1.0, sync_at=follower_sync, ack_at=None),
        "laggard": traced_node(tmp_path, "laggard", write_at=5.0, sync_at=5.1, ack_at=None),
    }
    traces = {name: trace.calls(path) for name, path in paths.items()}
    assert early_acks(traces, "leader", range(7, 8)) == early
