"""How long idempotency keys are kept, and what happens when they reach their limit."""

import struct
from collections.abc import Iterable

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Kind, Status
from fastkv._core.limits import RequestLimits
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.state.apply import Table
from fastkv._core.state.state_hash import hash_of
from fastkv.wire.client import client_key, node_key
from tests.reference.sessions import MAX_COUNTED_KEYS, RETENTION_MS

Entry = tuple[int, bytes]
LIMITS = RequestLimits(memory_bytes=64 << 20)
CAPACITY = (16 << 20) // 160
START_MS = 10**12


def delete(key: int | tuple[int, int]) -> Entry:
    """Return a command with an idempotency key that stores nothing but its result."""
    return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"-", session=(2**63, key) if type(key) is int else key)


def incr(key: tuple[int, int] = (2**63 + 1, 0)) -> Entry:
    return Kind.ENTRY_INCR, encode_command(Kind.ENTRY_INCR, b"n", (1).to_bytes(8, "little"), session=key)


def time(passed_ms: int) -> Entry:
    return Kind.ENTRY_TIME, (START_MS + passed_ms).to_bytes(8, "little")


class Replica:
    """A table whose store has only the system records and the key `n`."""

    def __init__(self, version: int = 12) -> None:
        self.keys: dict[bytes, bytes] = {}
        self.system: dict[bytes, bytes] = {}
        self.table, self.index = Table(self.keys.get), 0
        self.table.set_limits(LIMITS, version=version)
        self.apply([time(0)])

    def apply(self, entries: Iterable[Entry]) -> list[int]:
        """Return the status of each entry."""
        builder, buffer = BatchBuilder(), WriteBuffer()
        for entry in entries:
            builder.append(*entry)
        batch, done = builder.take(), 0
        while done < batch.count:
            done = self.table.apply(batch, done, batch.count, self.index + 1 + done, buffer)
        self.index += done
        results, at, statuses = buffer.take(), 0, []
        while at < len(results):
            status, payload_bytes = struct.unpack_from("<HxxI", results, at)
            statuses.append(status)
            at += 16 + payload_bytes
        return statuses

    def restart(self) -> None:
        table = self.table
        for key, record in table.take_system_changes():
            if record is None:
                del self.system[key]
            else:
                self.system[key] = record
        self.keys |= dict(table.rotate().items())
        assert table.state_hash == hash_of(self.keys.items(), self.system.items())
        self.table = Table(self.keys.get, table.revision, table.key_count, table.state_hash, self.system.items())
        self.table.set_limits(LIMITS, version=12)


def test_a_new_key_is_refused_sooner_than_one_is_forgotten() -> None:
    replica = Replica()
    statuses = replica.apply([incr(), *map(delete, range(CAPACITY + 9))])
    assert statuses == [Status.OK] + [Status.KEY_NOT_FOUND] * (CAPACITY - 1) + [Status.OVERLOADED] * 10
    replica.restart()
    another = incr((2**63 + 2, 0))
    assert replica.apply([time(3_600_000), incr(), another]) == [Status.OK, Status.OK, Status.OVERLOADED]
    assert replica.table.revision == 1

    range_deletion = Kind.ENTRY_DELETE_RANGE, encode_command(Kind.ENTRY_DELETE_RANGE, b"x", session=(2**63 + 3, 0))
    assert replica.apply([range_deletion, delete(node_key(0, 0))]) == [Status.OK, Status.KEY_NOT_FOUND]

    assert replica.apply([time(RETENTION_MS), another]) == [Status.OK, Status.OK]
    assert replica.table.revision == 2


def test_expired_keys_leave_the_memory_and_the_store() -> None:
    replica = Replica()
    replica.apply(map(delete, range(1000)))
    replica.restart()
    later = [delete(number) for number in range(1000, 1125)]
    replica.apply([time(RETENTION_MS), incr(), *later, incr()])
    assert replica.table.revision == 1
    replica.restart()
    assert sum(len(key) == 8 for key in replica.system) == 126


def test_a_restarted_replica_expires_the_same_keys() -> None:
    replicas = Replica(), Replica()
    for replica in replicas:
        replica.apply(map(delete, range(70_001)))
        replica.apply([time(RETENTION_MS), *map(delete, range(100_000, 100_003))])
    replicas[0].restart()
    for start in range(200_000, 209_000, 1000):
        for replica in replicas:
            replica.apply(map(delete, range(start, start + 1000)))
        assert replicas[0].table.state_hash == replicas[1].table.state_hash


def test_the_keys_of_an_earlier_version_survive_the_upgrade() -> None:
    replica = Replica(version=11)
    replica.apply([incr()])
    replica.restart()
    replica.apply([*map(delete, range(MAX_COUNTED_KEYS + 1)), incr()])
    assert replica.table.revision == 1


def test_a_node_never_runs_out_of_keys_and_never_repeats_a_write() -> None:
    replica = Replica()
    first = incr(node_key(replica.index, 7))
    assert replica.apply([first, first]) == [Status.OK, Status.OK]
    for _ in range(120):
        statuses = replica.apply([delete(node_key(replica.index, number)) for number in range(1000)])
        assert set(statuses) == {Status.KEY_NOT_FOUND}
    assert replica.apply([first]) == [Status.SESSION_EXPIRED]
    assert replica.table.revision == 1


def test_no_hash_becomes_the_key_of_a_node() -> None:
    replica = Replica()
    replica.apply([incr(client_key(b"\xff" * 16))])
    replica.apply(delete(node_key(2**40, number)) for number in range(MAX_COUNTED_KEYS))
    replica.apply([incr(client_key(b"\xff" * 16))])
    assert replica.table.revision == 1
