"""Writes to and reads from a node under test."""

from fastkv._core.codes import Consistency, FrameFlag, Kind, Opcode
from fastkv._core.log.command import encode_command
from fastkv.wire.transactions import TTL_FLAG
from tests.node.conftest import Answer, Bench


def ending(ttl_ms: int, key: bytes = b"k") -> bytes:
    return encode_command(Kind.ENTRY_PUT, key, b"v", lease=TTL_FLAG | ttl_ms)


def put(bench: Bench, ttl_ms: int) -> list[Answer]:
    return bench.ask(Opcode.PUT, ending(ttl_ms))


def settled_alone(**more):
    """A single node that knows the time."""
    alone = Bench(("node-1",), **more)
    alone.node.peers.campaign()
    for _ in range(15):
        alone.ticks(1)
        alone.sync()
    return alone


def age_ms(bench: Bench) -> int:
    """What a stale read is told, before the node runs."""
    answer = bench.get(b"a", Consistency.STALE_READ)
    bench.node.outbox.flush()
    ((_, flags, _, payload),) = answer
    assert flags == FrameFlag.STALE
    assert int.from_bytes(payload[:8], "little") == bench.node.raft.applied_index
    return int.from_bytes(payload[8:12], "little")
