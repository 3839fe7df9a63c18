"""Which user may use which lease is decided when the entry is applied, and survives a restart."""

import random
import struct

import pytest

from fastkv._core.codes import Kind, LeaseOp, Opcode, Status
from fastkv._core.log.as_user import encode_user, user_id_of
from fastkv._core.log.command import InvalidCommand, encode_command
from fastkv._core.log.entry import BatchBuilder, Entry
from fastkv.kv.auth import parse_key_range
from fastkv.kv.entry_format import describe
from fastkv.wire.transactions import encode_lease_argument, encode_transaction, write_step
from tests.kv.machine import Harness
from tests.reference.entry import is_valid_client_entry
from tests.reference.state_machine import State

LogEntry = tuple[int, bytes]

WRITES = {"alice": ["a/*"], "bob": ["b/*"], "bob-2": ["b/*"], "both": ["a/*", "b/*"], "root": ["*"]}
TIME: LogEntry = Kind.ENTRY_TIME, (1_000_000).to_bytes(8, "little")
LEASE = 2
"""The id of a lease that is granted right after TIME."""


def sent_by(name: str | None, entry: LogEntry) -> LogEntry:
    if name is None:
        return entry
    user = encode_user(user_id_of(name), [parse_key_range(text) for text in WRITES[name]])
    return Kind.ENTRY_AS_USER, user + bytes([entry[0]]) + entry[1]


def lease_entry(op: int, lease: int = 0) -> LogEntry:
    argument = encode_lease_argument(op, lease, 0 if lease else 60_000)
    return Kind.ENTRY_LEASE, encode_command(Kind.ENTRY_LEASE, b"", argument)


def attach(key: bytes, lease: int = LEASE) -> LogEntry:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, b"v", lease=lease)


def attach_otherwise(key: bytes, lease: int = LEASE) -> LogEntry:
    """Return a transaction that attaches the key in the branch that is not taken."""
    steps = encode_transaction([], [], [write_step(Opcode.PUT, key, b"v", lease)])
    return Kind.ENTRY_TXN, encode_command(Kind.ENTRY_TXN, b"", steps)


def status_of(machine: Harness, entry: LogEntry) -> int:
    status: int = struct.unpack_from("<H", machine.apply(entry))[0]
    return status


def with_lease(owner: str | None, keys: list[bytes]) -> Harness:
    """Return a restarted state machine with one lease."""
    machine = Harness()
    machine.apply(TIME, sent_by(owner, lease_entry(LeaseOp.GRANT)), *(attach(key) for key in keys))
    machine.checkpoint()
    return Harness(machine.disk)


@pytest.mark.parametrize(
    ("owner", "keys", "user", "allowed"),
    [
        ("bob", [], "bob", "keep attach revoke"),
        ("bob", [b"a/1", b"b/1"], "bob", "keep attach revoke"),
        ("bob", [], "root", "keep attach revoke"),
        ("bob", [], "alice", ""),
        ("bob", [], "bob-2", ""),
        ("bob", [b"b/1"], "alice", ""),
        ("bob", [b"b/1"], "bob-2", "keep attach revoke"),
        ("bob", [b"a/1", b"b/1"], "alice", ""),
        (None, [], "alice", "keep attach revoke"),
        (None, [b"b/1"], "alice", ""),
        (None, [b"a/1", b"b/1"], "alice", "keep"),
    ],
)
def test_who_may_use_a_lease(owner: str | None, keys: list[bytes], user: str, allowed: str) -> None:
    key = b"a/new" if user == "alice" else b"b/new"
    uses = [
        ("keep", lease_entry(LeaseOp.KEEP_ALIVE, LEASE)),
        ("attach", attach(key)),
        ("attach", attach_otherwise(key)),
        ("revoke", lease_entry(LeaseOp.REVOKE, LEASE)),
    ]
    for use, entry in uses:
        machine = with_lease(owner, keys)
        before = machine.machine.state_hash
        assert status_of(machine, sent_by(user, entry)) == (Status.OK if use in allowed else Status.PERMISSION_DENIED)
        assert use in allowed or machine.machine.state_hash == before


def test_a_writable_key_may_be_rewritten_with_its_lease() -> None:
    assert status_of(with_lease("bob", [b"a/1", b"b/1"]), sent_by("alice", attach(b"a/1"))) == Status.OK


def test_a_passed_check_does_not_cover_keys_that_are_attached_later() -> None:
    machine = with_lease("both", [b"b/1"])
    assert status_of(machine, sent_by("bob", attach(b"b/2"))) == Status.OK
    machine.apply(attach(b"a/1"), attach(b"b/3"))
    assert status_of(machine, sent_by("bob", lease_entry(LeaseOp.REVOKE, LEASE))) == Status.PERMISSION_DENIED


@pytest.mark.parametrize("seed", range(10))
def test_the_decisions_match_the_reference(seed: int) -> None:
    rng = random.Random(seed)
    machine, reference = Harness(), State()
    assert machine.apply(TIME) == reference.apply([TIME])
    for step in range(300):
        lease, key = rng.choice([*list(reference.leases)[:3], 1]), rng.choice([b"a/1", b"a/2", b"b/1", b"b/2"])
        choices = [
            lease_entry(LeaseOp.GRANT), lease_entry(LeaseOp.KEEP_ALIVE, lease),
            lease_entry(LeaseOp.REVOKE, lease), attach(key, lease), attach(key, lease), attach_otherwise(key, lease),
        ]  # fmt: skip
        entry = sent_by(rng.choice([None, *WRITES]), rng.choice(choices))
        assert machine.apply(entry) == reference.apply([entry])
        assert machine.machine.state_hash == reference.state_hash
        if step % 100 == 99:
            machine.checkpoint()
            machine = Harness(machine.disk)


def test_the_leader_rejects_a_corrupt_forwarded_entry() -> None:
    kind, body = sent_by("both", attach(b"a/1"))
    damaged = [body[:length] for length in range(len(body))]
    damaged += [body[:at] + bytes([byte]) + body[at + 1 :] for at in range(len(body)) for byte in (0, 22, 255)]
    for each in [body, *damaged]:
        builder = BatchBuilder()
        builder.append(kind, each)
        if is_valid_client_entry(kind, each, 100):
            builder.take().check_commands(100)
        else:
            with pytest.raises(InvalidCommand):
                builder.take().check_commands(100)


def test_the_log_shows_the_command() -> None:
    described = describe(Entry(*sent_by("alice", attach(b"a/1"))))
    assert (described.name, described.key) == ("put", b"a/1")
