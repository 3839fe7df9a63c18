"""Under crashes and partitions, a lease expires as a whole and stays with its owner.

In each round, the lease of a lock falls due just after many other keys. While the leader expires these, a Redis client
tries to take the lock and the owner renews it. Planted bugs show that the checks can fail.
"""

import struct
from contextlib import nullcontext
from unittest import mock

import pytest

from fastkv._core.codes import CommandFlag, Kind, LeaseOp, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from fastkv.node.redis.command_leader import CommandLeader
from fastkv.raft import Raft
from fastkv.wire.transactions import TTL_FLAG, encode_lease_argument
from tests.reference.effects import EFFECT, ENDS_REVISION, EXPIRE, HAS_LEASE, HEADER, WRITE, decode_effects
from tests.reference.entry import decode_command
from tests.reference.state_machine import ABSOLUTE_FLAG, NO_LIMIT, State
from tests.reference.txn_codec import Transaction
from tests.seeds import seeds
from tests.sim.clients import NOT_DONE
from tests.sim.final_checks import converged
from tests.sim.lab import Lab
from tests.sim.oracle import Violation
from tests.sim.redis_clients import RedisClient
from tests.sim.workers import write_step

TTL_MS = 4000
BACKLOG_KEYS = 4 * MAX_EXPIRED_PER_ENTRY
LIMITS = {
    "max_append_bytes": 1 << 16, "max_inflight_bytes": 1 << 18, "max_uncommitted_bytes": 1 << 18,
    "waiting_limit_bytes": 1 << 18, "snapshot_chunk_bytes": 1 << 16,
}  # fmt: skip


class Round:
    """One lock with two keys, its owner and a rival."""

    def __init__(self, lab: Lab, number: int) -> None:
        self.lab, self.lease = lab, 10_000 + number
        self.lock, self.other, self.copy = (b"%s/%d" % (name, number) for name in (b"lock", b"other", b"copy"))
        self.rival = RedisClient(number, lab)
        self.rival.stopped = True

    def send(self, opcode: int, argument: bytes) -> list[int]:
        statuses: list[int] = []
        body = encode_command(Kind.ENTRY_LEASE if opcode == Opcode.LEASE else Kind.ENTRY_TXN, b"", argument)
        self.lab.rng.choice(self.lab.reachable).submit(opcode, body, lambda status, *_: statuses.append(status))
        return statuses

    def repeat(self, opcode: int, argument: bytes) -> None:
        while True:
            statuses = self.send(opcode, argument)
            self.lab.wait(statuses.__len__, "a response", elections=1000)       # each key may wait for the disk
            if statuses[0] not in {*NOT_DONE, Status.OUTCOME_UNKNOWN}:
                return

    def send_redis(self, *command: bytes) -> None:
        self.rival.send(self.lab.rng.choice(self.lab.reachable).process, [list(command)])

    def prepare(self) -> None:
        self.repeat(Opcode.LEASE, encode_lease_argument(LeaseOp.GRANT_WITH_ID, self.lease, TTL_MS))
        keys = [write_step(Opcode.PUT, key, b"owner", self.lease) for key in (self.lock, self.other)]
        self.repeat(Opcode.TXN, Transaction([], keys).encode())
        self.send_redis(b"COPY", self.lock, self.copy)
        self.lab.wait(lambda: self.rival.idle, "COPY")
        expiry = TTL_FLAG | ABSOLUTE_FLAG | self.leases().describe_lease(self.lease)[1] - 1
        for first in range(0, BACKLOG_KEYS, 500):
            keys = [write_step(Opcode.PUT, b"%d" % number, b"", expiry) for number in range(first, first + 500)]
            self.repeat(Opcode.TXN, Transaction([], keys).encode())

    def leases(self):
        return self.lab.one_leader().process.node.leases

    def contend(self) -> None:
        lab, leases = self.lab, self.leases()
        count = leases.expiring_key_count
        lab.wait(lambda: leases.expiring_key_count < count, "the first expiry", elections=10_000)
        if lab.rng.random() < 0.5:
            lab.rng.choice([lab.cut, lab.crash])(lab.rng.choice(lab.all))
        self.send_redis(b"SET", self.lock, b"rival", b"NX")
        lab.pass_time(lab.rng.random() / 4)
        renewals = self.send(Opcode.LEASE, encode_lease_argument(LeaseOp.KEEP_ALIVE, self.lease))
        lab.wait(lambda: bool(renewals) and self.rival.idle, "both responses", elections=1000)
        if renewals == [Status.OK] and self.rival.requests[-1].payload == b"+OK\r\n":
            raise Violation("the lock has two holders")
        lab.heal()
        self.repeat(Opcode.LEASE, encode_lease_argument(LeaseOp.REVOKE, self.lease))
        lab.wait(lambda: converged(lab), "the backlog of expiries", elections=1000)
        lab.settle()


def check_log(lab: Lab) -> int:
    """Check each entry's effect on the leases. Return how many keep-alives found their lease overdue."""
    model, overdue = State(), 0
    for index, (_, entry) in enumerate(lab.oracle.applied, 1):
        body, before = bytes(entry.body), dict(model.leases)
        if entry.kind == Kind.ENTRY_EFFECTS:
            for effect in decode_effects(body).effects:
                old = model.records.get(effect.key)
                if effect.kind == EXPIRE and old and old.lease in before:
                    raise Violation(f"entry {index} expires {effect.key!r} without its lease")
                if effect.lease in before and not (old and old.lease == effect.lease):
                    raise Violation(f"entry {index} attaches {effect.key!r} to another client's lease")
        model.apply_one(entry.kind, body)
        if entry.kind == Kind.ENTRY_LEASE:
            op, lease, _ = struct.unpack("<QQQ", decode_command(entry.kind, body, NO_LIMIT)[1].value)
            if op == LeaseOp.KEEP_ALIVE and lease in before and before[lease].deadline <= model.time_ms:
                overdue += 1
                if lease in model.leases:
                    raise Violation(f"entry {index} renews an overdue lease")
    return overdue


def run(seed: int, rounds: int = 3) -> int:
    lab = Lab(seed, **LIMITS)
    lab.ready()
    for number in range(rounds):
        contest = Round(lab, number)
        contest.prepare()
        contest.contend()
    overdue = check_log(lab)
    lab.finish()
    return overdue


@pytest.mark.integration
def test_a_keep_alive_in_a_backlog_of_expiries() -> None:
    assert any(run(seed, rounds=1) for seed in range(5, 20)), "no keep-alive found its lease overdue"


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(12, quick=1))
def test_seeds(seed: int) -> None:
    run(100 + seed)


# -- planted bugs ------------------------------------------------------------------------------------------------------


def rewriting_entries(rewrite):
    propose = Raft.propose

    def propose_rewritten(self, batch, **options):
        builder = BatchBuilder()
        entries = [(entry.kind, bytes(entry.body)) for entry in batch.entries()]
        if all(rewrite(*entry) == entry[1] for entry in entries):
            return propose(self, batch, **options)
        for kind, body in entries:
            builder.append(kind, rewrite(kind, body))
        return propose(self, builder.take(), **options)

    return mock.patch.object(Raft, "propose", propose_rewritten)


def renews_overdue_lease():
    def without_flag(kind, body):
        return body[:2] + bytes([body[2] & ~CommandFlag.STRICT]) + body[3:] if kind == Kind.ENTRY_LEASE else body

    return rewriting_entries(without_flag)


def effects_entry(revision, kind, key, lease=0, outcomes=b""):
    effect = EFFECT.pack(kind, ENDS_REVISION | (HAS_LEASE if lease else 0), 0, 0, len(key), 0)
    effect += (lease.to_bytes(8, "little") if lease else b"") + key
    return HEADER.pack(revision, 0, len(effect)) + effect + outcomes


def copy_joins_lease():
    def with_lease(kind, body):
        effects = decode_effects(body).effects if kind == Kind.ENTRY_EFFECTS else []
        if not effects or not effects[0].key.startswith(b"copy/"):
            return body
        revision, _, nbytes = HEADER.unpack_from(body)
        key = effects[0].key
        return effects_entry(revision, WRITE, key, 10_000 + int(key[5:]), body[HEADER.size + nbytes :])

    return rewriting_entries(with_lease)


def key_expires_alone():
    execute = CommandLeader._execute

    def expire_first(self, now):
        table = self._table
        for lease, _, deadline, count in table.leases.list_leases():
            if count == 2 and deadline <= self._time.now_ms:
                if not self._sequencer.is_drained:      # an entry in flight may already delete the key
                    self._sequencer.drain()
                    return
                builder = BatchBuilder()
                key = table.leases.describe_lease(lease)[2][0]
                builder.append(Kind.ENTRY_EFFECTS, effects_entry(table.revision, EXPIRE, key))
                self._raft.propose(builder.take())
                return
        execute(self, now)

    return mock.patch.object(CommandLeader, "_execute", expire_first)


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("bugs", "violation"),
    [
        ([renews_overdue_lease, nullcontext], "renews an overdue lease"),
        ([copy_joins_lease, nullcontext], "another client's lease"),
        ([key_expires_alone, nullcontext], "without its lease"),
        ([key_expires_alone, renews_overdue_lease], "two holders"),
    ],
)
def test_a_planted_bug_is_caught(bugs, violation) -> None:
    found = []
    with bugs[0](), bugs[1]():
        for seed in range(30):
            try:
                run(seed)
            except Violation as error:
                found.append(str(error))
                if violation in str(error):
                    return
    pytest.fail(f"no seed reports {violation!r}: {found}")
